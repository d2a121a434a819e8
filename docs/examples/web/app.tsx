import type { Bus } from 'carillon/client'
import type { Post, User } from '../messages.js'
import { Avatar, Chat } from './chat.js'
import { Dashboard } from './dashboard.js'
import { useRecent, useRoom } from './hooks.js'

export function App({ bus, user }: { bus: Bus; user: User }) {
  const { members, server } = useRoom(bus, 'chat', user.id)
  const mentions = useRecent<Post>(bus, `user:${user.id}`, 5)
  return (
    <main>
      <header>
        <h1>Shop floor</h1>
        <output className={server && 'live'}>{server ? new URL(server).host : 'Connecting…'}</output>
        <form method="post" action="/logout">
          <button type="submit">Log out</button>
        </form>
      </header>
      <Dashboard bus={bus} />
      <Chat bus={bus} user={user} />
      <aside>
        <section className="card members">
          <h2>Online</h2>
          <ul>
            {members.map(({ id, info }) => (
              <li key={id}>
                <Avatar id={id} /> <span>{String(info?.name)}</span>
              </li>
            ))}
          </ul>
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
