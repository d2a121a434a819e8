import { RefusedError } from '../client/errors.js'
import { RetryableError } from '../client/retryable-error.js'
import { subprotocol } from '../client/socket.js'
import { messageOf } from '../runtime/error-message.js'
import type { Told } from './checker/history.js'
import { attemptMs, type RunContext, type Target } from './context.js'

/** Result of one attempt to publish. `isUnfit` means that a retry would be refused, too. */
export type Outcome = Pick<Told, 'outcome' | 'id' | 'copies' | 'duplicate' | 'why'> & { readonly isUnfit?: true }

interface Published {
  readonly message_id: string
  readonly copies: number
  readonly duplicate?: true
}

const acknowledged = ({ message_id: id, copies, duplicate }: Published): Outcome => ({
  outcome: 'acknowledged',
  id,
  copies,
  ...(duplicate ? { duplicate } : {}),
})

/** Publishes with one HTTP request to one node. */
export const byHttp = async (context: RunContext, { url }: Target, body: string): Promise<Outcome> => {
  const request = { method: 'POST', path: `${context.path}/publish`, body } as const
  try {
    const { text } = await context.http.send(url, request, attemptMs, new AbortController().signal)
    return acknowledged(JSON.parse(text))
  } catch (error) {
    const why = messageOf(error)
    if (error instanceof RefusedError) return { outcome: 'refused', why, isUnfit: true }
    if (error instanceof RetryableError && !error.inDoubt) return { outcome: 'refused', why }
    return { outcome: 'unknown', why }
  }
}

interface SocketReply extends Partial<Published> {
  readonly type: string
  readonly outcome?: string
  readonly error?: { readonly code: string; readonly message: string }
}

const outcomeOf = (reply: SocketReply): Outcome => {
  const { message_id: id, copies = 0, duplicate, error, outcome } = reply
  if (reply.type === 'published' && id !== undefined)
    return acknowledged({ message_id: id, copies, ...(duplicate ? { duplicate } : {}) })
  return { outcome: outcome === 'unknown' ? 'unknown' : 'refused', why: error?.message ?? reply.type }
}

/** Publishes with one frame on a new WebSocket. */
export const bySocket = async (context: RunContext, { url }: Target, body: string): Promise<Outcome> => {
  const headers = await context.http.headers()
  const socket = context.ports.openSocket(`${url.replace(/^http/, 'ws')}${context.path}/socket`, subprotocol, headers)
  let isSent = false
  const outcome = await new Promise<Outcome>((resolve) => {
    const lost = (why: string): void => resolve({ outcome: isSent ? 'unknown' : 'refused', why })
    const timer = setTimeout(() => lost('no answer in time'), attemptMs)
    socket.onopen = () => {
      isSent = true
      socket.send(`{"type":"publish","id":1,${body.slice(1)}`)
    }
    socket.onmessage = ({ data }: { data: unknown }) => {
      const reply: SocketReply = JSON.parse(String(data))
      if (reply.type === 'published' || reply.type === 'error') resolve(outcomeOf(reply))
    }
    socket.onerror = ({ message }: { message?: string }) => lost(message ?? 'no socket')
    socket.onclose = ({ code }: { code: number }) => {
      clearTimeout(timer)
      lost(`closed with ${code}`)
    }
  })
  socket.close(1000)
  return outcome
}
