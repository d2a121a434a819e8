import { once } from 'node:events'
import { test } from 'tap'
import { connect } from '../../../../src/sdk/client/index.js'
import { Cli, run } from '../../../support/cli.js'
import { poll, startNode, startNodes } from '../../../support/test-nodes.js'

// `publish`, `subscribe` and `notify` against real nodes.

const numbersIn = (output: string): number[] => Array.from(output.matchAll(/"n":(\d+).*\n/g), ([, n]) => Number(n))
const numbers = (count: number): number[] => Array.from({ length: count }, (_, n) => n)

test('subscribe prints one line for each message, byte for byte, and reports gaps even with --quiet', async (t) => {
  const { url } = await startNode(t, { retentionCount: 1 })
  const env = { CARILLON_SERVER: url }
  const odd = '{"big":12345678901234567890,"text":"}]\\\\\\" ,[{",\n "list":[1,[2],{"a":{}}]}'
  const first = (await run(['publish', 'a'], '{}\n{}\n', env)).stdout.split('\n')[0] ?? ''
  const id = (await run(['publish', 'a', odd], '', env)).stdout.trim()
  for (const transport of ['auto', 'sse', 'poll']) {
    const args = ['subscribe', 'a', 'b', 'a', '--count', '1', '--quiet', '--from', first, '--transport', transport]
    const { code, stdout, stderr } = await run(args, '', env)
    const message = `{"message_id":"${id}",${odd.slice(1).replace('\n', ' ')}`
    t.strictSame({ code, stdout }, { code: 0, stdout: `{"channel":"a","message":${message}}\n` })
    t.match(stderr, /^carillon: gap: .*\n$/)
  }
})

test('subscribe and history print a binary message as base64', async (t) => {
  const { url } = await startNode(t)
  const env = { CARILLON_SERVER: url }
  await using bus = connect({ servers: [url] })
  const { id } = await bus.publish('a', new Uint8Array([0, 255]))
  const message = { message_id: id, base64: 'AP8=' }
  const subscribed = await run(['subscribe', 'a', '--count', '1', '--from', 'earliest'], '', env)
  t.strictSame(JSON.parse(subscribed.stdout), { channel: 'a', message, binary: true })
  t.match(JSON.parse((await run(['history', 'a', '--json'], '', env)).stdout), { message, binary: true })
  t.match((await run(['history', 'a'], '', env)).stdout, `binary ${JSON.stringify(message)}`)
})

test('subscribe continues at a node that it has discovered', async (t) => {
  const [first, second, third] = await startNodes(t, 3)
  const cli = new Cli(['subscribe', 'a', '--count', '2', '--server', `${first?.url}`])
  t.teardown(() => cli.kill())
  await cli.shows(/subscribed/, 'stderr')
  await run(['publish', 'a', '{"n":0}', '--server', `${second?.url}`])
  await first?.close()
  await run(['publish', 'a', '{"n":1}', '--server', `${second?.url}`])
  const { code, stdout, stderr } = await cli.ended
  t.equal(code, 0)
  t.strictSame(numbersIn(stdout), [0, 1])
  t.match(stderr, new RegExp(`reconnected to (${second?.url}|${third?.url})`))
})

test('after Ctrl-C, the cursor continues behind the last line, also if the reader of the pipe is slow', async (t) => {
  const { url } = await startNode(t)
  const bus = connect({ servers: [url] })
  await Promise.all(numbers(900).map((n) => bus.publish('a', { n, text: 'x'.repeat(1000) })))
  const cli = new Cli(['subscribe', 'a', '--from', 'earliest', '--server', url])
  t.teardown(() => cli.kill())
  await once(cli.process.stdout ?? cli.process, 'data')
  cli.process.stdout?.pause()
  await cli.shows(/subscribed/, 'stderr')
  cli.process.kill('SIGINT')
  const [, cursor = ''] = await cli.shows(/--from (\S+)/, 'stderr')
  cli.process.stdout?.resume()
  const { code, stdout } = await cli.ended
  const before = numbersIn(stdout)
  const rest = await run(['subscribe', 'a', '--from', cursor, '--count', `${900 - before.length}`, '--server', url])
  t.equal(code, 130)
  t.strictSame([...before, ...numbersIn(rest.stdout)], numbers(900))

  const closed = new Cli(['subscribe', 'a', '--from', 'earliest', '--quiet', '--server', url])
  t.teardown(() => closed.kill())
  closed.process.stdout?.destroy()
  t.match(await closed.ended, { code: 0, stderr: '' }, 'a closed pipe ends it without a message')
})

test('publish in a pipe reports a failure immediately, and says which lines were published', async (t) => {
  const node = await startNode(t, { maxMessageBytes: 1024 })
  const cli = new Cli(['publish', 'a', '--server', node.url])
  t.teardown(() => cli.kill())
  cli.process.stdin?.write(`{"n":0}\n{"n":1}\n{"text":"${'x'.repeat(2000)}"}\n{"n":2}\n`)
  t.match(await cli.ended, { code: 1, stderr: /line 3.*\nPublished lines: 1-2, 4\./ })
  const { messages } = await poll(node, { channels: ['a'], cursor: 'earliest' })
  t.equal(cli.stdout, messages.map(({ message }) => `${message['message_id']}\n`).join(''))

  const latin1 = new Cli(['publish', 'a', '--server', node.url])
  latin1.process.stdin?.end(Buffer.from('{"text":"é"}\n', 'latin1'))
  t.match(await latin1.ended, { code: 1, stderr: /utf-8.*\nPublished lines: none/i })

  const withOwnId = await run(['publish', 'a', '{"message_id":"m"}', '--server', node.url])
  t.match(withOwnId, { code: 1, stderr: /message_id is reserved.*rename/ })
})

test('notify publishes what Tryton’s clients will show', async (t) => {
  const node = await startNode(t)
  const env = { CARILLON_SERVER: node.url }
  const args = ['notify', 'Done', '--body', 'all', '--priority', '3', '--user', '7']
  t.match(await run(args, '', env), { code: 0, stdout: /^\S+\n$/, stderr: '' })
  await run(['notify', 'One', '--client', 'c'], '', env)
  const channels = ['user:7', 'notification:7', 'client:c']
  const { messages } = await poll(node, { channels, cursor: 'earliest' })
  t.match(messages, {
    length: 3,
    0: { channel: 'user:7', message: { type: 'notification', title: 'Done', body: 'all', priority: 3 } },
    1: { channel: 'notification:7', message: { type: 'user-notification', count: 1, content: ['Done\nall'] } },
    2: { channel: 'client:c', message: { type: 'notification', title: 'One', priority: 1 } },
  })
})

test('subscribe takes patterns and `last`, and publish takes more channels and a lifetime', async (t) => {
  const env = { CARILLON_SERVER: (await startNode(t)).url }
  await run(['publish', 'user:a'], '{"n":0}\n{"n":1}\n', env)
  await run(['publish', 'user:gone', '{"n":2}', '--ttl', '1ms'], '', env)
  await run(['publish', 'user:c', '--also', 'user:b', '--also', 'other', '{"n":3}', '--ttl', '2m'], '', env)
  const { stdout } = await run(['subscribe', '--pattern', 'user:*', '--from', 'last', '--count', '2'], '', env)
  t.strictSame(numbersIn(stdout), [1, 3])
  t.match(stdout, /^\{"channel":"user:b","channels":\["user:b","user:c"\],"message":/m)
  const literal = new Cli(['subscribe', 'user:*'], env)
  t.teardown(() => literal.kill())
  await t.resolves(literal.shows(/--pattern 'user:\*'/, 'stderr'))
})

test('presence prints the members once, or after each change', async (t) => {
  const env = { CARILLON_SERVER: (await startNode(t, { presenceGrace: 600, presenceTimeout: 300 })).url }
  t.match(await run(['presence', 'room'], '', env), { code: 0, stdout: '{"count":0,"members":[]}\n', stderr: /^$/ })
  const watcher = new Cli(['presence', 'room', '--watch'], env)
  const member = new Cli(['presence', 'room', '--member', 'ann', '--info', '{"seat":1}'], env, 'detached')
  t.teardown(() => Promise.all([watcher.kill(), member.kill()]))
  const members = [{ id: 'ann', info: { seat: 1 } }]
  const [line] = await watcher.shows(/^.*"joined":\["ann"\].*$/m)
  t.strictSame(JSON.parse(line), { count: 1, members, joined: ['ann'], left: [] })
  t.strictSame(JSON.parse((await run(['presence', 'room'], '', env)).stdout), { count: 1, members })
  const other = new Cli(['presence', 'room', '--member', 'ann', '--state', '{"status":"busy"}'], env, 'detached')
  t.teardown(() => other.kill())
  await watcher.shows(/"state":\{"status":"busy"\}/)
  // No lease ends during this test, so both Ctrl-C and SIGTERM must send a leave.
  member.interrupt()
  other.process.kill('SIGTERM')
  t.equal((await member.ended).code, 130)
  t.equal((await other.ended).code, 143)
  t.match(await run(['presence', 'room', '--state', '{}'], '', env), { code: 2, stderr: /--state needs --member/ })
  await watcher.shows(/^\{"count":0,"members":\[\],"joined":\[\],"left":\["ann"\]\}$/m)
  const refused = await run(['presence', 'room', '--member', 'x'.repeat(200)], '', env)
  t.match(refused, { code: 1, stderr: /^carillon: .*member.*\n$/ })
})
