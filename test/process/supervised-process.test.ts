import { test } from 'tap'
import { SupervisedProcess } from '../../src/server/runtime/supervised-process.js'

const planFor = (script: string, command = process.execPath) => ({
  ...{ name: 'child', command, args: ['-e', `process.once('disconnect', () => process.exit());${script}`] },
  env: process.env,
})

test('a process is restarted after a crash, but not after a kill or a stop', async (t) => {
  const events: unknown[] = []
  let onReady = (): void => {}
  const child = new SupervisedProcess(planFor("process.on('message', (said) => process.send(said)); process.send(0)"), {
    onReady: () => onReady(),
    onMessage: (message) => events.push(message),
    onCrash: (how, restartMs) => events.push(how, restartMs),
  })
  t.teardown(() => child.stop())
  await child.start()
  const first = child.pid ?? 0
  const again = new Promise<void>((resolve) => {
    onReady = resolve
  })
  process.kill(first, 'SIGKILL')
  await again
  t.not(child.pid, first)
  t.strictSame(events.splice(0), ['by SIGKILL', 500])

  await child.kill()
  await child.start()
  child.pause()
  await child.stop()
  await child.start()
  t.throws(() => process.kill(child.pid ?? 0, 0), 'it has ended for good')
  t.strictSame(events, [], 'there was no crash')
})

test('a process that was never ready is not restarted', async (t) => {
  const endings: unknown[] = []
  const lines: string[] = []
  const events = {
    onLine: (line: string) => lines.push(line),
    onCrash: (how: string, restartMs: number | undefined) => endings.push(how, restartMs),
  }
  await new SupervisedProcess(planFor("console.error('no'); process.exit(3)"), events).start()
  await new SupervisedProcess(planFor('', '/nowhere/program'), events).start()
  t.match(endings, ['with status 3', undefined, /^without starting \(.*ENOENT/, undefined])
  t.strictSame(lines, ['no'])
})

test('a process that is killed while it starts is restarted', async (t) => {
  for (const signal of ['SIGKILL', 'SIGHUP']) {
    const endings: unknown[] = []
    const child = new SupervisedProcess(planFor(`process.kill(process.pid, '${signal}')`), {
      onCrash: (how, restartMs) => endings.push(how, restartMs),
    })
    await child.start()
    await child.stop()
    t.strictSame(endings, [`by ${signal}`, 500])
  }
})
