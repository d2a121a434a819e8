import { randomBytes } from 'node:crypto'
import { type Job, transports } from '../../bench/workload/plan.js'
import { Publisher } from '../../bench/workload/publisher.js'
import { createSubscriber } from '../../bench/workload/subscriber.js'
import type { Options } from '../config/options.js'
import type { Report } from '../core/protocol.js'
import { messageOf } from '../runtime/error-message.js'
import type { Node } from './node.js'
import { isTrue } from './process-role.js'

/** Each round has new nodes. V8 discards compiled code that has only seen one node, or never a starting one. */
const rounds = 6
const messagesPerRound = 8000
const publisherCount = 32

const job: Job = {
  ...{ database: 'main', prefix: 'channel-', size: 200, transport: 'poll' },
  ...{ subscriptions: [], publications: [], retained: 0 },
}

const ignore = (): void => {}

/** Publishes to both nodes, and reads some channels with each transport. Returns the number of messages. */
const load = async (first: Node, second: Node, leftMs: () => number): Promise<number> => {
  let messages = 0
  const subscribers = transports.map((transport, channel) =>
    createSubscriber({ ...job, transport }, { url: second.url, channels: [channel] }, ignore),
  )
  const publishers = Array.from({ length: publisherCount }, (_, id) => {
    const publication = { id, url: id % 4 === 0 ? second.url : first.url, channels: [id], rate: 0 }
    return new Publisher({ job, publication, listeners: () => 0, onPublished: () => messages++, onError: ignore })
  })
  for (const subscriber of subscribers) void subscriber.place().then(() => subscriber.run())
  for (const publisher of publishers) publisher.run()
  await isTrue(() => messages >= messagesPerRound, leftMs())
  await Promise.all(publishers.map((publisher) => publisher.stop()))
  for (const client of [...publishers, ...subscribers]) client.close()
  return messages
}

type Start = (options: Partial<Options>) => Promise<Node>

const runRound = async (start: Start, leftMs: () => number): Promise<number> => {
  const first = await start({})
  try {
    const second = await start({ join: [first.address] })
    await isTrue(() => second.ready, leftMs())
    return await load(first, second, leftMs).finally(() => second.close())
  } finally {
    await first.close()
  }
}

/**
 * Sends messages through temporary clusters in this process, so that V8 compiles the code before clients arrive.
 * They listen on 127.0.0.1 and get no secrets, peers or data of the real node. Ends after `warmUp` seconds at most.
 * Returns a line for the log. It never rejects, because a node also works without this.
 */
export const warmUp = async ({ warmUp: seconds, standardSockets }: Options, start: Start): Promise<Report> => {
  const startMs = performance.now()
  const leftMs = (): number => startMs + seconds * 1000 - performance.now()
  const common: Partial<Options> = {
    ...{ listen: '127.0.0.1:0', peerListen: '127.0.0.1:0', secret: randomBytes(32).toString('hex') },
    ...{ logLevel: 'silent', retentionCount: 100, maxChannels: 100, drainTimeout: 1, standardSockets },
  }
  let messages = 0
  try {
    for (let round = 0; round < rounds && leftMs() > 0; round++)
      messages += await runRound((own) => start({ ...common, ...own }), leftMs)
  } catch (error) {
    return { event: 'warm_up_failed', detail: { why: messageOf(error) } }
  }
  const ms = Math.round(performance.now() - startMs)
  return { event: 'warmed_up', detail: { messages, ms, complete: messages >= rounds * messagesPerRound } }
}
