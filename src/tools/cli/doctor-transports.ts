// The checks of `carillon doctor` that try each transport through one URL, and so test any proxy in between.
import { WebSocket } from 'ws'
import { createAuthHeaders, requestNode } from '../../sdk/client/direct-request.js'
import { type DoctorFinding, failure, ok, warning } from '../../shared/diagnosis.js'
import { getErrorMessage } from '../../shared/error-message.js'
import { parseJson } from '../../shared/parse-json.js'
import { readUserToken } from './client.js'

const channel = 'carillon-doctor'

/**
 * A node sends the first SSE event immediately. If that event takes longer than this, a proxy is buffering the
 * response.
 */
const bufferedMs = 3000

/**
 * True if the response comes from a node's admin port, which does not serve SSE. A proxy's 404 would have a different
 * body.
 */
const isAdminPort = async (response: Response): Promise<boolean> =>
  response.status === 404 && /"code":"not_found"/.test(await response.text())

/** Explains why an SSE request was refused, based on the first bytes of the response. */
const explainRefusal = (events: string): string => {
  const data = parseJson(/^data: ?(.*)$/m.exec(events)?.[1] ?? '')
  const { message, limit } = (data as { error?: { message: string; limit?: string } } | undefined)?.error ?? {}
  if (limit === 'queue_delay') return 'is overloaded and refuses new subscribers'
  if (limit) return `has reached its ${limit} limit and refuses new subscribers`
  return `refuses subscribers: ${message ?? 'its nodes are not ready, at capacity, or have mismatched auth settings'}`
}

/** Opens an SSE connection, to detect a proxy that buffers responses until they are complete. */
const checkEvents = async (url: string, tenant: string, timeoutMs: number): Promise<DoctorFinding | undefined> => {
  const headers = { Accept: 'text/event-stream', ...createAuthHeaders(readUserToken()) }
  const signal = AbortSignal.timeout(Math.min(timeoutMs, bufferedMs))
  try {
    const path = `/${encodeURIComponent(tenant)}/bus/events?channel=${channel}`
    const response = await fetch(url + path, { headers, signal })
    if (response.status === 401 || response.status === 403)
      return warning(
        `SSE, long polling and WebSockets were not checked (HTTP ${response.status}). Set CARILLON_TOKEN to a token that may subscribe.`,
      )
    if (await isAdminPort(response)) return undefined
    if (!response.ok) return failure(`${url} refuses SSE connections with HTTP ${response.status}.`)

    const chunk = await response.body?.getReader().read()
    const first = new TextDecoder().decode(chunk?.value)
    // Status 200 does not prove that the SSE request was accepted, so check the first event too. A node that refuses
    // the request sends the event `end`, and a proxy configured as documented sends no event.
    if (!/^event: ?position$/m.test(first)) return failure(`${url} ${explainRefusal(first)}.`)
    return ok(`SSE works through ${url}.`)
  } catch (error) {
    const { name, message, cause } = error as Error
    if (name !== 'TimeoutError')
      return failure(`Cannot open an SSE connection to ${url}: ${cause instanceof Error ? cause.message : message}.`)
    return failure(`A proxy at ${url} buffers SSE. To turn that off, see docs/operations/load-balancing.md.`)
  }
}

/** Sends a long poll that returns immediately. */
const checkPoll = async (url: string, tenant: string, timeoutMs: number): Promise<DoctorFinding> => {
  const path = `/${encodeURIComponent(tenant)}/bus/poll`
  const body = JSON.stringify({ channels: [channel], timeout: 0 })
  const isValidResponse = (json: unknown): boolean => 'cursor' in Object(json)
  try {
    await requestNode(url, { path, body, token: readUserToken(), timeoutMs, isValidResponse })
    return ok(`Long polling works through ${url}.`)
  } catch (error) {
    return failure(`Long polling fails through ${url} (${getErrorMessage(error)}). The Python client needs it.`)
  }
}

/** Subscribes with a frame, and waits for the confirmation, so that both directions of a WebSocket are tested. */
const checkSocket = async (url: string, tenant: string, timeoutMs: number): Promise<DoctorFinding> => {
  const address = `${url.replace(/^http/, 'ws')}/${encodeURIComponent(tenant)}/bus/socket`
  const socket = new WebSocket(address, { headers: { ...createAuthHeaders(readUserToken()) } })
  const { promise, resolve } = Promise.withResolvers<boolean>()
  const timer = setTimeout(resolve, timeoutMs, false)
  socket.onopen = () => socket.send(JSON.stringify({ type: 'subscribe', subscription: 0, channels: [channel] }))
  socket.onmessage = ({ data }) => resolve(String(data).includes('"type":"subscribed"'))
  socket.onerror = () => resolve(false)
  socket.onclose = () => resolve(false)
  const works = await promise
  clearTimeout(timer)
  // A graceful close would wait for a frame that a faulty proxy may never pass on.
  socket.terminate()
  if (works) return ok(`WebSockets work through ${url}.`)
  const effect = "Centrifugo's SDKs cannot connect, and the JavaScript client falls back to HTTP."
  return warning(`WebSockets fail through ${url}. ${effect} See docs/operations/load-balancing.md.`)
}

/** Tries SSE, long polling and a WebSocket. A cause that stops all of them is reported only once. */
export const checkTransports = async (
  url: string,
  tenant: string,
  timeoutMs: number,
): Promise<readonly DoctorFinding[]> => {
  const events = await checkEvents(url, tenant, timeoutMs)
  if (!events) return []
  // The other transports need the same permission.
  if (events.state === 'warning') return [events]
  const poll = await checkPoll(url, tenant, timeoutMs)
  if (events.state === 'error' && poll.state === 'error') return [events]
  return [events, poll, await checkSocket(url, tenant, timeoutMs)]
}
