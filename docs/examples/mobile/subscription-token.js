// Fetches one channel's token for Centrifugo's SDK: `client.newSubscription('doc:7', { getToken })`.
import { UnauthorizedError } from 'centrifuge'

/** @param {{ channel: string }} context */
export async function getToken({ channel }) {
  const headers = { 'Content-Type': 'application/json' }
  const response = await fetch('/api/token', { method: 'POST', headers, body: JSON.stringify({ channel }) })
  if (response.status === 401 || response.status === 403) throw new UnauthorizedError('no access') // Unsubscribes.
  if (!response.ok) throw new Error('no token') // The client retries.
  return (await response.json()).token
}
