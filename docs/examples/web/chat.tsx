import type { Bus, Room } from 'carillon/client'
import { type SubmitEvent, useRef, useState } from 'react'
import type { Post, Typing, User } from '../messages.js'
import { useRecent, useSignals } from './hooks.js'

const typingMs = 4000

export function Chat({ bus, user, members }: { bus: Bus; user: User; members: Room['members'] }) {
  const posts = useRecent<Post>(bus, 'chat', 50)
  const typists = useSignals<Typing>(bus, 'typing', typingMs)
    .filter(({ sender, message }) => message.isTyping && sender !== user.id)
    .map(({ sender }) => members.find(({ id }) => id === sender)?.info?.name ?? sender)
  return (
    <section className="card chat">
      <h2>Chat</h2>
      <div className="posts" role="log" tabIndex={0}>
        {posts.length === 0 && <p className="hint">No messages yet. Say hello.</p>}
        <ol>
          {posts.map(({ id, message }) => (
            <li key={id}>{message ? <Entry {...message} /> : <p className="hint">Some messages are missing.</p>}</li>
          ))}
        </ol>
      </div>
      <p className="hint typing">{typists.map((name) => `${name} is typing…`).join(' ')}</p>
      <Composer bus={bus} />
    </section>
  )
}

function Composer({ bus }: { bus: Bus }) {
  const [text, setText] = useState('')
  const [hasFailed, setFailed] = useState(false)
  const signalledAt = useRef(0)
  const unconfirmed = useRef<{ text: string; key: string }>(undefined)

  function signal(isTyping: boolean) {
    if (isTyping && Date.now() < signalledAt.current + typingMs / 2) return
    signalledAt.current = isTyping ? Date.now() : 0
    const typing: Typing = { isTyping }
    // A lost typing indicator is harmless.
    bus.publish('typing', typing, { ttlMs: typingMs, timeoutMs: typingMs }).catch(() => {})
  }

  function edit(value: string) {
    setText(value)
    signal(value !== '')
  }

  async function send(event: SubmitEvent) {
    event.preventDefault()
    edit('')
    // Resend an unconfirmed message with the same idempotency key, so that it cannot appear twice.
    const draft = unconfirmed.current?.text === text ? unconfirmed.current : { text, key: crypto.randomUUID() }
    const request = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(draft) }
    const response = await fetch('/api/chat', request).catch(() => undefined)
    unconfirmed.current = response?.ok ? undefined : draft
    setFailed(!response?.ok)
    if (!response?.ok) setText((newer) => newer || text)
  }

  return (
    <form onSubmit={send}>
      <input
        aria-label="Message"
        placeholder="Message, or @name"
        maxLength={500}
        value={text}
        onChange={(event) => edit(event.target.value)}
      />
      <button type="submit" disabled={!text.trim()}>
        Send
      </button>
      {hasFailed && <p role="alert">The server did not confirm your message.</p>}
    </form>
  )
}

function Entry({ author, text, sentAt }: Post) {
  return (
    <>
      <Avatar id={author.id} />
      <div>
        <b>{author.name}</b> <time>{new Date(sentAt).toLocaleTimeString([], { timeStyle: 'short' })}</time>
        <p>{text}</p>
      </div>
    </>
  )
}

export function Avatar({ id }: { id: string }) {
  const hue = 150 + ([...id].reduce((sum, letter) => sum + letter.charCodeAt(0), 0) % 210)
  return (
    <i className="avatar" style={{ background: `oklch(0.5 0.12 ${hue})` }} aria-hidden="true">
      {id[0]}
    </i>
  )
}
