// A subscriber without the client library. It resumes from its cursor at any node, and refreshes its token.
import { setTimeout as sleep } from 'node:timers/promises'
import { WebSocket } from 'ws'

/**
 * Passes each frame to `onFrame`, and rejects on a permanent error.
 * @param {{ servers: string[], channels: string[], onFrame(frame: any): void,
 *   getToken(): Promise<{ token: string, expiresIn: number }> }} options
 */
export async function subscribe({ servers, channels, onFrame, getToken }) {
  let cursor = 'now'
  let failures = 0
  let refusals = 0

  /** @param {string} server @returns {Promise<{ refusal?: string, retryAfter?: number }>} */
  async function runConnection(server) {
    const { token, expiresIn } = await getToken()
    const options = { headers: { authorization: `Bearer ${token}` }, handshakeTimeout: 5000 }
    const socket = new WebSocket(`${server}/main/bus/socket?resumes=1`, 'carillon.v1', options)
    const send = (frame = {}) => socket.send(JSON.stringify(frame))
    const idle = setTimeout(() => socket.terminate(), 40_000)
    let refresh = setTimeout(refreshToken, expiresIn * 800) // After 80% of the token's lifetime.

    async function refreshToken() {
      // If this fails, the node closes the connection when the old token expires.
      const next = await getToken().catch(() => undefined)
      if (!next || socket.readyState !== WebSocket.OPEN) return
      send({ type: 'authenticate', id: 'auth', token: next.token })
      refresh = setTimeout(refreshToken, next.expiresIn * 800)
    }

    return new Promise((resolve) => {
      const end = (result = {}) => {
        clearTimeout(idle)
        clearTimeout(refresh)
        socket.removeAllListeners('message').terminate()
        resolve(result)
      }
      socket.on('open', () => send({ type: 'subscribe', subscription: 1, channels, from: cursor }))
      socket.on('message', (data) => {
        idle.refresh()
        const frame = JSON.parse(String(data))
        if (frame.type === 'error') {
          const isRefusal = /^(bad_|too_large|forbidden)/.test(frame.error.code)
          return end({ refusal: isRefusal && frame.error.message, retryAfter: frame.retry_after })
        }
        if (frame.subscription !== 1) return
        refusals = 0
        onFrame(frame)
        cursor = frame.message?.message_id ?? frame.cursor ?? cursor
      })
      socket.on('unexpected-response', (_request, { statusCode = 0, headers }) => {
        const isRefusal = statusCode < 500 && ![401, 408, 429].includes(statusCode)
        end({ refusal: isRefusal && `status ${statusCode}`, retryAfter: Number(headers['retry-after']) })
      })
      socket.on('close', (code) => {
        end({ refusal: [1002, 1003, 1007, 1008, 1009, 4400, 4403].includes(code) && `close code ${code}` })
      })
      socket.on('error', () => end())
    })
  }

  for (let next = Math.floor(Math.random() * servers.length); ; next++) {
    const startedAt = Date.now()
    const result = await runConnection(servers[next % servers.length]).catch(console.error)
    if (result?.refusal && ++refusals > 1) throw new Error(result.refusal)
    if (Date.now() - startedAt > 10_000) failures = 0
    await sleep((result?.retryAfter || 0) * 1000 + Math.random() * Math.min(10_000, 250 * 2 ** failures++))
  }
}
