// Random bytes between each pair of Carillon's clients and Centrifugo's SDKs, before and after a node is killed.
import { spawn } from 'node:child_process'
import { hash, randomBytes, randomInt } from 'node:crypto'
import { createInterface } from 'node:readline'
import { type Test, test } from 'tap'
import { connect, type TransportName } from '../../../src/sdk/client/index.js'
import { httpDefaults } from '../../../src/server/http/limits.js'
import { pythons, source } from '../../interop/python/python.js'
import { Sdk } from '../../support/centrifugo.js'
import { host } from '../../support/free-port.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { fromRoot } from '../../support/paths.js'
import { EventReader, Inbox } from '../../support/push-clients.js'
import { expectStatus } from '../../support/request.js'
import { serve } from '../../support/serve.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { signJwt } from './cluster.js'
import { type AppEvent, Driver } from './driver.js'

const channel = 'bytes'

/** A client that publishes, and collects the hash of each payload that it receives. */
interface Participant {
  readonly name: string
  readonly received: string[]
  publish(bytes: Buffer): unknown
}

const digest = (bytes: Uint8Array): string => `${bytes.length} ${hash('sha1', bytes)}`
const digestBase64 = (text: unknown): string => digest(Buffer.from(String(text ?? ''), 'base64'))

const joinLibrary = async (t: Test, url: string, transport: TransportName): Promise<Participant> => {
  const received: string[] = []
  const bus = connect({ ...unhurried, servers: [url], transport, discover: false })
  t.teardown(() => bus.close())
  await bus.subscribe<Uint8Array>(channel, ({ message }) => received.push(message ? digest(message) : 'gap')).ready
  return { name: transport, received, publish: (bytes) => bus.publish(channel, bytes) }
}

const joinPython = (t: Test, url: string): Participant => {
  const received: string[] = []
  const script = fromRoot('test/releases/centrifugo/drivers/python/own_client.py')
  const env = { ...process.env, PYTHONPATH: source }
  const child = spawn(pythons.current(), ['-B', script, url], { env, stdio: ['pipe', 'pipe', 'inherit'] })
  t.teardown(() => child.kill('SIGKILL'))
  createInterface({ input: child.stdout }).on('line', (line) => received.push(digestBase64(line)))
  return { name: 'python', received, publish: (bytes) => child.stdin.write(`${bytes.toString('base64')}\n`) }
}

/** A client without a library, at a node that is not killed. */
const joinHttp = async (t: Test, port: number): Promise<Participant> => {
  const received: string[] = []
  const reader = new EventReader(port, `/main/bus/events?channel=${channel}`)
  t.teardown(() => reader.close())
  reader.events.each(
    ({ type, data }) => type === 'message' && received.push(digestBase64(JSON.parse(data).message.base64)),
  )
  await reader.events.nth(0)
  const url = `http://${host}:${port}/main/bus/publish?channel=${channel}`
  const headers = { 'content-type': 'application/octet-stream' }
  const publish = (bytes: Buffer) => expectStatus(fetch(url, { method: 'POST', headers, body: new Uint8Array(bytes) }))
  return { name: 'http', received, publish }
}

const joinJavaScriptSdk = async (t: Test, url: string): Promise<Participant> => {
  const received: string[] = []
  const { client } = new Sdk(t, url, 'protobuf')
  const subscription = client.newSubscription(channel).on('publication', ({ data }) => received.push(digest(data)))
  subscription.subscribe()
  await subscription.ready()
  return { name: 'centrifuge-js', received, publish: (bytes) => client.publish(channel, bytes) }
}

const joinDriver = async (t: Test, url: string, name: 'go' | 'java'): Promise<Participant> => {
  const received: string[] = []
  const events = new Inbox<AppEvent>()
  events.each((event) => event.type === 'publication' && received.push(digestBase64(event['base64'])))
  const send = new Driver(t, name).addApp((event) => events.put(event))
  const backend = await serve(t, (_, response) => response.end(signJwt({ sub: name }, 3600)))
  const endpoint = `${url.replace('http', 'ws')}/main/connection/websocket`
  send({ type: 'connect', url: endpoint, backend: `http://${backend.host}`, protobuf: true })
  send({ type: 'subscribe', channel })
  await events.find(({ type }) => type === 'subscribed')
  return { name, received, publish: (bytes) => send({ type: 'publish', channel, base64: bytes.toString('base64') }) }
}

test('random bytes of every order of size arrive unchanged between all clients', async (t) => {
  const cluster = await ProcessCluster.launch(3)
  t.teardown(() => cluster.stop())
  const [doomed, second, third] = cluster.nodes.map(({ port }) => port) as [number, number, number]
  const proxy = await TcpProxy.open(t)
  proxy.lay(doomed)
  const url = `http://${host}:${proxy.port}`
  const http = await joinHttp(t, third)
  const participants = await Promise.all([
    http,
    ...(['ws', 'sse', 'poll'] as const).map((transport) => joinLibrary(t, url, transport)),
    joinPython(t, url),
    joinJavaScriptSdk(t, url),
    ...(['go', 'java'] as const).map((name) => joinDriver(t, url, name)),
  ])

  const sent: string[] = []
  const send = async (from: Participant, size: number): Promise<void> => {
    const bytes = randomBytes(size)
    // Centrifugo's SDKs cannot send bytes that are a JSON object.
    if (bytes.includes('{') && size < 16) bytes.fill(0)
    sent.push(digest(bytes))
    await from.publish(bytes)
    await until(`${from.name} has published ${size} bytes`, () => http.received.length === sent.length)
  }
  const awaitAll = async (): Promise<void> => {
    for (const { name, received } of participants) await until(`${name} has all`, () => received.length >= sent.length)
  }
  const sendFromEach = async (sizes: () => readonly number[]): Promise<void> => {
    for (const from of participants) {
      for (const size of sizes()) await send(from, size)
      await awaitAll()
    }
  }

  await sendFromEach(() => Array.from({ length: 9 }, (_, power) => randomInt(4 ** power, 4 ** (power + 1))))
  proxy.lay(undefined)
  await cluster.nodes[0]?.kill()
  proxy.cut()
  await until('the survivors go on', async () => (await cluster.nodes[2]?.status())?.view.members.length === 2)
  for (const size of [0, 13, 10_240]) await send(http, size)
  proxy.lay(second)
  await awaitAll()
  await sendFromEach(() => [0, httpDefaults.maxMessageBytes])
  for (const { name, received } of participants) t.strictSame(received, sent, name)
})
