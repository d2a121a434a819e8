// `--state-file` on a real disk, with nodes in this process. Signals and commands are in test/process.
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { lockFile } from '../../../src/runtime/file-lock.js'
import { ask } from '../../support/request.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { agreed, embed, publish, reload, startNode, startNodes, type TestOptions } from '../../support/test-nodes.js'
import { until, waitLimitMs } from '../../support/until.js'

const channelRetention = ['v:*=newest:30d']
const limits = { core: { bootstrapMs: 50 } }

const start = async (t: Test, stateFile: string, more: TestOptions = {}) => {
  const node = await startNode(t, { stateFile, channelRetention, limits, ...more })
  await agreed([node])
  return node
}

test('an embedded node retains its last values across a restart, in a private file', async (t) => {
  const stateFile = join(scratchFolder(), 'state')
  writeFileSync(`${stateFile}.tmp`, 'the rest of a crash', { mode: 0o666 })
  const first = await embed(t, { stateFile, channelRetention })
  await first.publish('v:1', { n: 1 })
  await first.publish('plain', { n: 2 })
  await first.close()
  t.equal(statSync(stateFile).mode & 0o777, 0o600)
  const second = await embed(t, { stateFile, channelRetention })
  await second.whenReady()
  const { messages } = await second.history(['v:1', 'plain'], { from: 'last' })
  t.match(messages, { length: 1, 0: { channel: 'v:1', message: { n: 1 } } })
})

test('a file that cannot be used stops the start, and stays as it is', async (t) => {
  const folder = scratchFolder()
  const stateFile = join(folder, 'state')
  const node = await start(t, stateFile, { secret: 'a'.repeat(32) })
  await publish(node, 'v:1', {})
  t.ok(await node.stateFile?.flush(waitLimitMs))
  symlinkSync(stateFile, join(folder, 'link'))
  for (const name of ['state', 'link'])
    await t.rejects(start(t, join(folder, name)), { code: 'bad_option', message: /state is in use by another node/ })
  await node.close()
  const content = readFileSync(stateFile)
  await t.rejects(start(t, stateFile, { cluster: 'other' }), /belongs to the cluster "carillon", not "other"/)
  t.strictSame(readFileSync(stateFile), content)
  writeFileSync(stateFile, content.subarray(0, -1))
  await t.rejects(embed(t, { stateFile }), { code: 'bad_option', message: /state file .*state is damaged/ })
  t.strictSame(readFileSync(stateFile), content.subarray(0, -1))
  symlinkSync(join('no', 'state'), join(folder, 'dangling'))
  await t.rejects(start(t, join(folder, 'dangling')), /no.state cannot be opened/)
  await t.rejects(start(t, join(folder, 'no', 'state')), /cannot be opened .*ENOENT.*folder must exist/)
  writeFileSync(stateFile, content)
  await t.resolves(start(t, stateFile, { secret: 'b'.repeat(32) }), 'another secret does not make another cluster')
})

test('at most one of several concurrent callers gets the lock, also at a long path', async (t) => {
  const file = join(scratchFolder(), 'x'.repeat(200))
  const unlocks = (await Promise.all([1, 2, 3].map(() => lockFile(file)))).filter((each) => each !== undefined)
  t.ok(unlocks.length <= 1)
  await unlocks[0]?.()
  const unlock = await lockFile(file)
  t.equal(await lockFile(file), undefined)
  await unlock?.()
  t.strictSame(readdirSync(`${file}.lock`), [])
})

test('a failing disk is reported once, the node keeps serving, and saves again later', async (t) => {
  const stateFile = join(scratchFolder(), 'state')
  const node = await start(t, stateFile)
  const reports = t.capture(node, 'report')
  const failing = async () =>
    /^carillon_state_file_failing (\d)/m.exec((await ask(node.url, 'GET', '/metrics')).text)?.[1]
  t.ok(await node.stateFile?.flush(waitLimitMs))
  rmSync(stateFile)
  mkdirSync(stateFile)
  await publish(node, 'v:1', { text: 'unsaved' })
  t.strictSame(
    [await node.stateFile?.flush(waitLimitMs), await node.stateFile?.flush(waitLimitMs), await failing()],
    [false, false, '1'],
  )
  t.match(node.status(), { ready: true, warnings: [/cannot save .*EISDIR.*free some disk space/] })
  t.throws(() => statSync(`${stateFile}.tmp`), 'the incomplete file takes no space')
  rmSync(stateFile, { recursive: true })
  await until('the node saves by itself', () => node.status().warnings === undefined)
  t.match(readFileSync(stateFile, 'latin1'), 'unsaved')
  t.equal(await failing(), '0')
  t.strictSame(
    reports().map(({ args }) => args[0].event),
    ['state_not_saved', 'state_saved'],
  )
})

test('a flush waits for fsync, but not for a disk that hangs', async (t) => {
  const stateFile = join(scratchFolder(), 'state')
  const node = await start(t, stateFile)
  t.ok(await node.stateFile?.flush(waitLimitMs))
  const handle = await open(stateFile)
  await handle.close()
  let resume = (): void => {}
  const hang = new Promise<void>((resolve) => {
    resume = resolve
  })
  t.capture(Object.getPrototypeOf(handle), 'sync', () => hang)
  await publish(node, 'v:1', {})
  t.equal(await node.stateFile?.flush(100), false)
  resume()
  t.equal(await node.stateFile?.flush(waitLimitMs), true)
})

test('a reload does not change the path of the state file', async (t) => {
  const folder = scratchFolder()
  const node = await start(t, join(folder, 'a'))
  await reload(node, { channelRetention, stateFile: join(folder, 'b') })
  await node.close()
  t.strictSame(readdirSync(folder).sort(), ['a', 'a.lock'])
})

test('without a file, the last member to stop logs what it discards', async (t) => {
  const nodes = await startNodes(t, 2, { channelRetention })
  const reports = nodes.map((node) => t.capture(node, 'report'))
  for (const node of nodes) {
    await publish(node, `v:${node.name}`, {})
    await node.close()
  }
  const discarded = reports.map((each) =>
    each().flatMap(({ args: [one] }) => (one.event === 'state_discarded' ? [one.detail] : [])),
  )
  t.match(discarded, [{ length: 0 }, [{ last_values: 2, revocations: 0, remedy: /--state-file/ }]])
})
