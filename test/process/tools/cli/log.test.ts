import { once } from 'node:events'
import { connect } from 'node:net'
import { type Test, test } from 'tap'
import { Cli } from '../../../support/cli.js'
import { compare } from '../../../support/compare.js'
import { limitsEnv } from '../../../support/limits.js'
import { ask, expectStatus } from '../../../support/request.js'
import { until } from '../../../support/until.js'

/** Closes the reader of the process's output, makes it log a line, and returns the statuses of its next responses. */
const statusesWithoutReader = async (cli: Cli, url: string): Promise<readonly number[]> => {
  cli.process.stdout?.destroy()
  cli.process.stderr?.destroy()
  const statuses: number[] = []
  // The first request is refused, which is logged. A process that ends because of that takes a moment.
  for (let i = 0; i < 20; i++) {
    statuses.push((await fetch(`${url}/${i === 0 ? 'nowhere' : 'livez'}`)).status)
    await new Promise((resolve) => setTimeout(resolve, 50))
  }
  return statuses
}

const answered = [404, ...new Array<number>(19).fill(200)]

const startLogging = async (
  t: Test,
  flags: readonly string[],
): Promise<{ readonly cli: Cli; readonly url: string }> => {
  const cli = new Cli(
    ['start', '--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', ...flags],
    limitsEnv({ http: { reportMs: 0 } }),
  )
  t.teardown(() => cli.kill())
  const [, url = ''] = await cli.shows(/"?url"?[=:]"?(http:[^"\s]+)/, 'stderr')
  return { cli, url }
}

/** Sends this many requests on one connection and waits for the answers. */
const askMany = async (url: string, path: string, count: number): Promise<void> => {
  const { hostname, port } = new URL(url)
  const socket = connect(Number(port), hostname).resume()
  const request = `GET ${path} HTTP/1.1\r\nHost: a\r\n`
  socket.write(`${request}\r\n`.repeat(count - 1))
  socket.write(`${request}Connection: close\r\n\r\n`)
  await once(socket, 'end')
}

for (const format of ['text', 'json']) {
  test(`a node runs on after the reader of its log has ended: ${format}`, async (t) => {
    const { cli, url } = await startLogging(t, ['--log-format', format])
    t.strictSame(await statusesWithoutReader(cli, url), answered)
    cli.process.kill('SIGTERM')
    t.equal((await cli.ended).code, 0)
  })

  test(`a node runs on while the reader of its log is stopped: ${format}`, async (t) => {
    const { cli, url } = await startLogging(t, ['--log-format', format])
    const { stderr } = cli.process
    stderr?.pause()
    // Each refusal is one line of at least 100 bytes. The pipe and the buffer of the log hold fewer bytes than this.
    for (let i = 0; i < 80; i++) await askMany(url, '/nowhere', 250)
    t.equal((await fetch(`${url}/livez`)).status, 200)
    stderr?.resume()
    // The line of a reload comes after all buffered lines. It is dropped while the buffer is full.
    await until('the log is read', () => cli.process.kill('SIGHUP') && cli.stderr.includes('reloaded'))
    cli.process.kill('SIGTERM')
    const { code, stderr: log } = await cli.ended
    t.equal(code, 0)
    const lines = log.trimEnd().split('\n')
    compare(t, lines.length, '<', 20_000, 'further lines are dropped')
    const torn = lines.filter((line) => !(format === 'json' ? /^\{.*\}$/ : /^\d\d:\d\d:\d\d\.\d{3} /).test(line))
    t.strictSame(torn, [], 'each line is complete')
  })
}

test('a cluster runs on when its output is not read', async (t) => {
  const cli = new Cli(['cluster', '--nodes', '1', '--port', '0', '--peer-port', '0', '--log-level', 'info'])
  t.teardown(() => cli.kill())
  const [, url = ''] = await cli.shows(/node-1 {2}(http:\S+)/)
  await cli.shows(/ready: node-1/)
  t.strictSame(await statusesWithoutReader(cli, url), answered)
  cli.process.kill('SIGTERM')
  t.equal((await cli.ended).code, 0)
})

test('publish publishes all lines though nothing reads the ids', async (t) => {
  const { url } = await startLogging(t, [])
  const cli = new Cli(['publish', 'a', '--server', url])
  t.teardown(() => cli.kill())
  const { stdin, stdout } = cli.process
  stdin?.write('{"n":0}\n')
  await cli.shows(/\S+\n/)
  stdout?.destroy()
  for (let n = 1; n < 500; n++) stdin?.write(`{"n":${n}}\n`)
  stdin?.end()
  await once(cli.process, 'exit')
  const body = JSON.stringify({ channels: ['a'], cursor: 'earliest', limit: 1000 })
  const headers = { 'content-type': 'application/json' }
  const polled = await fetch(`${url}/main/bus/poll`, { method: 'POST', headers, body })
  t.equal(((await polled.json()) as { messages: unknown[] }).messages.length, 500)
})

test('subscribe runs on when its status lines are not read', async (t) => {
  const { url } = await startLogging(t, [])
  const cli = new Cli(['subscribe', 'a', '--server', url, '--count', '2'])
  t.teardown(() => cli.kill())
  await cli.shows(/subscribed to a/, 'stderr')
  cli.process.stderr?.destroy()
  for (const n of [1, 2]) await expectStatus(ask(url, 'POST', '/main/bus/publish', { channel: 'a', message: { n } }))
  const { code, stdout } = await cli.ended
  t.equal(code, 0)
  t.equal(stdout.trimEnd().split('\n').length, 2)
})
