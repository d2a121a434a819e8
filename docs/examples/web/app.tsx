import type { Bus } from 'carillon/client'
import type { SubmitEvent } from 'react'
import type { Post, Status, User } from '../messages.js'
import { Avatar, Chat } from './chat.js'
import { Dashboard } from './dashboard.js'
import { useRecent, useRoom } from './hooks.js'

export function App({ bus, user }: { bus: Bus; user: User }) {
  const { members, server, update } = useRoom(bus, 'chat', user.id)
  const mentions = useRecent<Post>(bus, `user:${user.id}`, 5)
  const ownStatus = members.find(({ id }) => id === user.id)?.state?.status ?? 'available'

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
      <Dashboard bus={bus} />
      <Chat bus={bus} user={user} members={members} />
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
            key={ownStatus}
            defaultValue={ownStatus}
            onChange={(event) => update({ status: event.target.value } satisfies Status)}
          >
            <option>available</option>
            <option>busy</option>
            <option>away</option>
          </select>
        </section>
        <section className="card notifications">
          <h2>For you</h2>
          {mentions.length === 0 && <p className="hint">Messages with @{user.id} appear here.</p>}
          <ul aria-live="polite">
            {mentions.toReversed().map(({ id, message }) => (
              <li key={id}>
                <b>{message?.author.name}</b>
                <p>{message?.text ?? 'Some notifications are missing.'}</p>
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
