// Requests a user's token and grants from the application's token route.
import { mayBeTooLarge } from '../client/core/failure.js'
import type { TokenResponse } from '../client/public.js'
import { isRefusal } from './refusal.js'

/** Requests the tokens for these channels. Returns null if the user is signed out. */
export const fetchToken = async (
  url: string,
  channels: readonly string[],
  signal: AbortSignal,
): Promise<TokenResponse | null> => {
  const request = JSON.stringify({ channels })
  const headers = { 'Content-Type': 'application/json' }
  const response = await fetch(url, { method: 'POST', headers, body: request, signal })
  if (channels.length > 1 && mayBeTooLarge(response, request.length)) return await fetchHalves(url, channels, signal)
  if (isRefusal(response)) return null
  if (!response.ok) throw new Error(`${url} responded with status ${response.status}`)

  const text = await response.text()
  if (!/^\s*[{"]/.test(text)) return text
  const body = JSON.parse(text)
  const hasToken = typeof (body.token ?? body) === 'string'
  if (!hasToken) throw new Error(`${url} must respond with a token, as text or as {"token":"…"}`)
  return body
}

/** Requests the grants in two parts, because a firewall may have refused the whole request for its size. */
const fetchHalves = async (
  url: string,
  channels: readonly string[],
  signal: AbortSignal,
): Promise<TokenResponse | null> => {
  const middle = Math.floor(channels.length / 2)
  const first = await fetchToken(url, channels.slice(0, middle), signal)
  if (first === null || typeof first === 'string' || !first.grants) return first
  const second = await fetchToken(url, channels.slice(middle), signal)
  if (second === null || typeof second === 'string') return second
  return { token: first.token, grants: [...first.grants, ...(second.grants ?? [])] }
}
