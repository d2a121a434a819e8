// A `Client` without a network. The test plays the node behind its WebSocket, and confirms its publishes. The clock
// is stopped, so none of the client's deadlines passes on a slow machine.
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Test } from 'tap'
import { Client } from '../../../../src/sdk/client/client.js'
import type { CarillonError, ConnectOptions } from '../../../../src/sdk/client/index.js'
import type { OpenIo } from '../../../../src/sdk/client/io.js'
import { stopClock } from '../../../support/clock.js'
import { unhurried } from '../../../support/unhurried.js'

type Json = ReturnType<typeof JSON.parse>

export const openOffline = (t: Test, options: Partial<ConnectOptions> = {}) => {
  stopClock(t)
  const errors: CarillonError[] = []
  /** The frames that the client has sent, and the messages that it has published. */
  const [sent, published]: [Json[], Json[]] = [[], []]
  const sockets = new Map<number, { url: string; tell: Parameters<OpenIo>[1] }>()
  const open: OpenIo = (effect, tell) => {
    const { io, url } = effect
    if (effect.type === 'connect') sockets.set(io, { url, tell })
    queueMicrotask(() => {
      if (effect.type === 'connect') return tell({ type: 'opened', io })
      const { messages = [] } = JSON.parse(effect.body ?? '')
      const numbers = messages.map((message: Json) => published.push(message))
      const stored = messages[0]?.member ? { versions: numbers } : { message_ids: numbers.map(String) }
      tell({ type: 'response', io, reply: { status: 200, text: JSON.stringify({ ...stored, answered: [] }) } })
    })
    return { send: ({ text }) => sent.push(JSON.parse(text)), abort: () => sockets.delete(io) }
  }
  const onError = (error: CarillonError) => errors.push(error)
  const bus = new Client(
    { ...unhurried, servers: ['http://a'], token: 'key', discover: false, onError, ...options },
    open,
  )
  t.teardown(() => bus.close())
  /** Sends frames to the subscription that was requested last, and lets the client handle them. */
  const send = async (...frames: readonly object[]): Promise<void> => {
    await nextTurn()
    const texts = frames.map((frame) => JSON.stringify({ ...frame, subscription: sent.at(-1)?.subscription }))
    for (const [io, { tell }] of [...sockets]) tell({ type: 'frames', io, texts })
    await nextTurn()
  }
  return { bus, errors, sent, published, sockets, send }
}

export const message = (id: string, body: object = {}) => ({ type: 'message', message: { ...body, message_id: id } })

export const refusal = { error: { code: 'bad_channel' } }

/** Resolves with the state of a promise, after the client has done all that it can do without waiting. */
export const stateOf = (promise: Promise<unknown>): Promise<string> =>
  Promise.race([
    promise.then(
      () => 'resolved',
      () => 'rejected',
    ),
    nextTurn('pending'),
  ])
