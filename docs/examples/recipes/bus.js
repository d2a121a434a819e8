// The browser's client. It fetches a new token before the old one expires.
import { connect } from 'carillon/client'

const token = async () => {
  const response = await fetch('/api/token', { method: 'POST', signal: AbortSignal.timeout(5000) })
  if (response.status === 401) location.assign('/login') // The session has ended.
  if (!response.ok) throw new Error(`token request failed with status ${response.status}`)
  return response.text()
}

export const bus = connect({ servers: ['/push'], token })

// Another user has signed in, in another tab. The client has stopped, but the page shows the previous user's data.
bus.onStatus((status) => {
  if (status.type === 'waiting' && status.isOtherUser) location.reload()
})
