import { useBus, useConnectionStatus, usePresence, useSubscription } from 'carillon/react'
import { type SubmitEvent, useEffect, useRef } from 'react'
import type { Status, User } from '../messages.js'
import { Avatar, Chat } from './chat.js'
import { Dashboard } from './dashboard.js'

export function App({ user }: { user: User }) {
  const bus = useBus()
  const connection = useConnectionStatus()
  const { members, update } = usePresence('chat')
  const mentions = useSubscription(`user:${user.id}`, { from: 'last:5', limit: 5 })
  const server = connection.type === 'connected' ? connection.server : undefined
  const ownStatus = members.find(({ id }) => id === user.id)?.state?.status ?? 'available'
  const statusField = useRef<HTMLSelectElement>(null)
  // The status may also come from another tab, or from before a reload.
  useEffect(() => {
    if (statusField.current) statusField.current.value = String(ownStatus)
  }, [ownStatus])

  /** Leaves the room immediately. Otherwise the user would stay listed for the grace period of 10 seconds. */
  async function logOut(event: SubmitEvent<HTMLFormElement>) {
    const form = event.currentTarget
    event.preventDefault()
    await bus.close()
    form.submit()
  }

  return (
    <main>
      <header>
        <h1>Shop floor</h1>
        <output className={server && 'live'}>{server ? new URL(server).host : 'Connecting…'}</output>
        <form method="post" action="/logout" onSubmit={logOut}>
          <button type="submit">Log out</button>
        </form>
      </header>
      <Dashboard />
      <Chat user={user} members={members} />
      <aside>
        <section className="card members">
          <h2>Online</h2>
          <ul>
            {members.map(({ id, info, state }) => (
              <li key={id}>
                <Avatar id={id} /> <span>{String(info?.name)}</span>
                <small className="hint">{String(state?.status ?? '')}</small>
              </li>
            ))}
          </ul>
          <select
            aria-label="Your status"
            ref={statusField}
            onChange={(event) => update({ status: event.target.value } satisfies Status).catch(console.error)}
          >
            <option>available</option>
            <option>busy</option>
            <option>away</option>
          </select>
        </section>
        <section className="card notifications">
          <h2>For you</h2>
          {mentions.gap && <p className="hint">Some notifications are missing.</p>}
          {mentions.messages.length === 0 && <p className="hint">Messages with @{user.id} appear here.</p>}
          <ul aria-live="polite">
            {mentions.messages.toReversed().map(({ id, message }) => (
              <li key={id}>
                <b>{message.author.name}</b>
                <p>{message.text}</p>
              </li>
            ))}
          </ul>
        </section>
      </aside>
    </main>
  )
}

export function Login() {
  return (
    <main className="card login">
      <h1>Shop floor</h1>
      <p className="hint">Choose any name. Use a private window for a second user.</p>
      <form method="post" action="/login">
        <input name="name" aria-label="Name" placeholder="Name" required pattern="\w{1,20}" title="A to Z and digits" />
        <button type="submit">Log in</button>
      </form>
    </main>
  )
}
