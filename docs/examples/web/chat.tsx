import type { Room } from 'carillon/client'
import { useSubscription, useThrottledPublish } from 'carillon/react'
import { type SubmitEvent, useRef, useState } from 'react'
import type { Post, User } from '../messages.js'

const typingMs = 4000

export function Chat({ user, members }: { user: User; members: Room['members'] }) {
  const { messages, gap, isLoading } = useSubscription('chat', { from: 'last:50', limit: 50 })
  const typing = useSubscription('typing', { latestBy: 'sender', maxAgeMs: typingMs })
  const typists = typing.messages
    .filter(({ sender, message }) => message.isTyping && sender !== user.id)
    .map(({ sender }) => members.find(({ id }) => id === sender)?.info?.name ?? sender)
  return (
    <section className="card chat">
      <h2>Chat</h2>
      <div className="posts" role="log" tabIndex={0}>
        {!isLoading && messages.length === 0 && <p className="hint">No messages yet. Say hello.</p>}
        <ol>
          {messages.map(({ id, message }) => (
            <Entry key={id} {...message} />
          ))}
        </ol>
        {gap && <p className="hint">Some messages are missing.</p>}
      </div>
      <p className="hint typing">{typists.map((name) => `${name} is typing…`).join(' ')}</p>
      <Composer author={user.id} />
    </section>
  )
}

/** A draft is sent again with the same idempotency key, so that it cannot appear twice. */
type Draft = { text: string; key: string }

function Composer({ author }: { author: string }) {
  const [text, setText] = useState('')
  const [unconfirmed, setUnconfirmed] = useState<Draft[]>([])
  const input = useRef<HTMLInputElement>(null)
  const signal = useThrottledPublish('typing', { intervalMs: 1000, ttlMs: typingMs })

  function edit(value: string) {
    setText(value)
    signal({ isTyping: value !== '' })
  }

  function submit(event: SubmitEvent) {
    event.preventDefault()
    edit('')
    send({ text, key: crypto.randomUUID() })
  }

  async function send(draft: Draft) {
    input.current?.focus()
    const body = JSON.stringify({ ...draft, author })
    const request = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body }
    const response = await fetch('/api/chat', request).catch(() => undefined)
    if (response?.status === 401) return location.reload()
    setUnconfirmed((drafts) => drafts.filter((other) => other !== draft).concat(response?.ok ? [] : draft))
  }

  return (
    <form onSubmit={submit}>
      <input
        ref={input}
        aria-label="Message"
        placeholder="Message, or @name"
        maxLength={500}
        value={text}
        onChange={(event) => edit(event.target.value)}
      />
      <button type="submit" disabled={!text.trim()}>
        Send
      </button>
      {unconfirmed.map((draft) => (
        <p role="alert" key={draft.key}>
          The server did not confirm “{draft.text}”.{' '}
          <button type="button" onClick={() => send(draft)}>
            Send again
          </button>
        </p>
      ))}
    </form>
  )
}

function Entry({ author, text, sentAt }: Post) {
  return (
    <li>
      <Avatar id={author.id} />
      <div>
        <b>{author.name}</b> <time>{new Date(sentAt).toLocaleTimeString([], { timeStyle: 'short' })}</time>
        <p>{text}</p>
      </div>
    </li>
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
