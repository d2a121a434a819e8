import { writeFile } from 'node:fs/promises'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text as textOf } from 'node:stream/consumers'
import { test } from 'tap'
import { freePort, host } from '../support/free-port.js'
import { TestProcess } from '../support/node-processes.js'
import { carillon } from '../support/paths.js'
import { ask, hangUp } from '../support/request.js'
import { until } from '../support/until.js'

const program = carillon
const workerCount = 2
const messageCount = 40
/** As long as a name can be. */
const name = 'n'.repeat(128)

interface Page {
  readonly messages: readonly { readonly message: { readonly n: number } }[]
  readonly cursor: string
}

const publish = async (url: string, n: number): Promise<void> => {
  const body = { channel: 'a', message: { n }, key: `key ${n}` }
  await until(`message ${n} is published`, async () => {
    const reply = await ask(url, 'POST', '/main/bus/publish', body).catch(() => undefined)
    return reply?.status === 200
  })
}

/** Reads by cursor, through whatever happens, until all messages are there. */
const readAll = async (url: string): Promise<readonly number[]> => {
  const read: number[] = []
  let cursor = 'earliest'
  while (read.length < messageCount) {
    const request = { channels: ['a'], cursor, timeout: 1 }
    const reply = await ask(url, 'POST', '/main/bus/poll', request).catch(() => undefined)
    if (reply?.status !== 200) continue
    const page: Page = JSON.parse(reply.text)
    read.push(...page.messages.map(({ message }) => message.n))
    cursor = page.cursor
  }
  return read
}

test('a worker that crashes is replaced, and its clients go on', async (t) => {
  const [port, peerPort] = await Promise.all([freePort(), freePort()])
  const args = [
    '--name',
    name,
    '--listen',
    `${host}:${port}`,
    '--peer-listen',
    `${host}:${peerPort}`,
    // Workers must connect to this address, although it is the one that their node advertises as its own.
    '--advertise',
    `${host}:${peerPort}`,
    '--workers',
    String(workerCount),
  ]
  const node = new TestProcess({ name: 'node', port, peerPort, args, program })
  t.teardown(async () => {
    hangUp()
    await node.kill()
  })
  const workers = () =>
    until('all workers serve clients', async () => {
      const now = (await node.status())?.workers?.filter(({ ready }) => ready) ?? []
      return now.length === workerCount && now
    })
  node.start()
  const before = await workers()
  const subscribers = Promise.all(Array.from({ length: 6 }, () => readAll(node.url)))
  const numbers = Array.from({ length: messageCount }, (_, n) => n)
  for (const n of numbers) {
    if (n === messageCount / 2) process.kill(before[0]?.pid ?? 0, 'SIGKILL')
    await publish(node.url, n)
  }
  for (const read of await subscribers) t.strictSame(read, numbers, 'each message came once, in order')
  await until('the dead worker is replaced', async () => (await workers()).every(({ pid }) => pid !== before[0]?.pid))
  const status = await until('the status adds up all processes', async () => {
    const now = await node.status()
    return now?.counters['published'] === messageCount && now
  })
  t.match(status.members, [{ in_view: true }])
  t.equal(status.observers, undefined, 'workers are not listed as observers')
  const wanted = [
    `\ncarillon_messages_published_total ${messageCount}\n`,
    ...[name, `${name} worker 1`, `${name} worker 2`].map(
      (each) => `\nprocess_cpu_seconds_total{process="${each.slice(-name.length)}"} `,
    ),
  ]
  await until('the metrics add up all processes', async () => {
    const { text } = await ask(node.url, 'GET', '/metrics')
    return wanted.every((line) => text.includes(line))
  })
  await until('the workers use fast sockets', async () => (await node.status())?.node_internals)
  const body = '{"channel":"b","message":{}}'
  const head = `Host: ${host}\r\nContent-Type: application/json\r\nContent-Length: ${body.length}`
  const socket = connect(port, host).end(`POST /main/bus/publish HTTP/1.1\r\n${head}\r\n\r\n${body}`)
  t.match(await textOf(socket), /^HTTP\/1.1 200/, 'a client that has closed its sending side gets its response')
  t.match(await node.stop(), { code: 0 })
})

test('a hung worker is replaced with the options of its node, and SIGHUP meanwhile does no harm', async (t) => {
  const [port, peerPort, adminPort] = await Promise.all([freePort(), freePort(), freePort()])
  const config = join(t.testdir({ 'node.json': '{"workers":1}' }), 'node.json')
  const ports = ['--listen', `${host}:${port}`, '--peer-listen', `${host}:${peerPort}`]
  const args = [...ports, '--admin-listen', `${host}:${adminPort}`, '--config', config, '--max-observer-lag', '3']
  const node = new TestProcess({ name: 'node', port: adminPort, peerPort, args, program })
  t.teardown(async () => {
    hangUp()
    await node.kill()
  })
  const workerAfter = (old: number): Promise<number> =>
    until(
      'a new worker is ready',
      async () => (await node.status())?.workers?.find(({ ready, pid }) => ready && pid !== old)?.pid,
    )
  node.start()
  const first = await workerAfter(0)
  process.kill(first, 'SIGSTOP')
  t.match((await ask(node.url, 'GET', '/metrics')).text, 'process_cpu_seconds_total', 'the metrics do not hang')
  await until('the worker has ended', () => node.said.includes('worker_exited'))
  process.kill(node.pid, 'SIGHUP')
  const second = await workerAfter(first)
  await writeFile(config, '{"wrokers":1}')
  process.kill(second, 'SIGKILL')
  await workerAfter(second)
  await publish(`http://${host}:${port}`, 1)
  t.match(await node.stop(), { code: 0 })
})
