// Publishes and polls for `World`, on nodes that have ports.
import type { NodeRuntime } from '../../../../../src/server/node/node.js'
import { ScriptedJetStreamCluster } from '../../../../scenarios/support/jetstream-cluster.js'
import { ask, type Reply } from '../../../../support/request.js'
import { message, SingleNode } from '../../../../support/single-node.js'
import type { Page, Published, PublishRequest, Refused } from './world.js'

/** A cursor of another mesh. */
export const ofAnotherMesh = (): string => {
  const foreign = new SingleNode({ name: 'foreign' })
  foreign.publish(message('a', 'elsewhere'))
  return foreign.poll('earliest', ['a'], { waitMs: 0 }).cursor
}

/** A cursor of another stream. */
export const ofAStream = (): string => {
  const site = new ScriptedJetStreamCluster()
  const seat = site.start('foreign')
  seat.publish(message('a', 'elsewhere'))
  site.pass(200)
  return seat.readPage('earliest', ['a'])?.cursor ?? ''
}

interface PublishBody {
  readonly message_ids?: readonly string[]
  readonly replicas?: number
  readonly duplicates?: readonly number[]
  readonly error?: { readonly code: string }
  readonly outcome?: string
}

/** A restarting node refuses connections for a moment, which counts as not ready. */
const post = async (url: string, path: string, body: object): Promise<Reply> => {
  try {
    return await ask(url, 'POST', path, body)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ECONNREFUSED') throw error
    return { status: 503, text: '{"error":{"code":"not_ready"}}' }
  }
}

export const publishTo = async (
  { url }: NodeRuntime,
  tenant: string,
  requests: readonly PublishRequest[],
  minReplicas = 1,
): Promise<Published> => {
  const messages = requests.map(({ channel, text, key }) => ({ channel, message: { text }, ...(key && { key }) }))
  const reply = await post(url, `/${tenant}/bus/publish`, { messages, min_replicas: minReplicas })
  const { message_ids: ids, replicas, duplicates = [], error, outcome }: PublishBody = JSON.parse(reply.text)
  if (!ids || replicas === undefined) return { code: error?.code ?? reply.text, unknown: outcome === 'unknown' }
  return { ids, replicas, duplicates: ids.map((_, i) => duplicates.includes(i)) }
}

interface PollBody {
  readonly messages?: readonly { readonly message: { readonly message_id: string; readonly text: unknown } }[]
  readonly cursor: string
  readonly reason?: string
  readonly oldest?: string
  readonly error?: { readonly code: string }
}

export const pollAt = async (
  { url }: NodeRuntime,
  tenant: string,
  channels: readonly string[],
  cursor: string,
  limit = 1000,
): Promise<Page | Refused> => {
  const wanted = { channels, cursor, limit, timeout: 0 }
  const reply = await post(url, `/${tenant}/bus/poll`, wanted)
  const body: PollBody = JSON.parse(reply.text)
  if (!body.messages) return { code: body.error?.code ?? reply.text }
  const texts = body.messages.map(({ message }) => message.text)
  const ids = body.messages.map(({ message }) => message.message_id)
  return { texts, ids, cursor: body.cursor, gap: body.reason, oldest: body.oldest }
}
