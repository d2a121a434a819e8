import { connect } from 'carillon/client'
import { StrictMode } from 'react'
import { createRoot } from 'react-dom/client'
import { App, Login } from './app.js'

/** The client calls this again before the token expires. */
async function token() {
  const response = await fetch('/api/token', { signal: AbortSignal.timeout(5000) })
  // The session has ended, so reload to show the login form.
  if (response.status === 401) location.reload()
  if (!response.ok) throw new Error(`token request failed with status ${response.status}`)
  return response.text()
}

const response = await fetch('/api/session')
const session = response.ok ? await response.json() : undefined
const page = session ? <App bus={connect({ servers: session.servers, token })} user={session.user} /> : <Login />

createRoot(document.getElementById('root') as HTMLElement).render(<StrictMode>{page}</StrictMode>)
