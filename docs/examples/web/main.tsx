import { CarillonProvider } from 'carillon/react'
import { StrictMode } from 'react'
import { createRoot } from 'react-dom/client'
import type { Channels, User } from '../messages.js'
import { App, Login } from './app.js'

// This gives all hooks the types of the channels.
declare module 'carillon/react' {
  interface Register {
    channels: Channels
  }
}

function Session({ user, servers }: { user: User; servers: string[] }) {
  // When the session has ended, a reload shows the login form, or the page of whoever has logged in since.
  const reload = () => location.reload()
  return (
    <CarillonProvider servers={servers} user={user.id} tokenUrl="/api/token" onSignedOut={reload}>
      <App user={user} />
    </CarillonProvider>
  )
}

const response = await fetch('/api/session')
const page = response.ok ? <Session {...(await response.json())} /> : <Login />

createRoot(document.getElementById('root') as HTMLElement).render(<StrictMode>{page}</StrictMode>)
