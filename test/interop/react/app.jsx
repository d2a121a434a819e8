// The page of the hooks' tests. A test calls `show` with new props, and reads `renders`, `handled` and `reports`.
import { connect } from 'carillon/client'
import {
  CarillonProvider,
  useBus,
  useConnectionStatus,
  useLiveData,
  usePresence,
  useSubscription,
  useThrottledPublish,
} from 'carillon/react'
import React, { Fragment, StrictMode, Suspense, useEffect, useState } from 'react'
import { hydrateRoot } from 'react-dom/client'

/** Every rendering, including those that React discards. */
const renders = []
/** The events that the handler has received, each with the board that the page showed at that time. */
const handled = []
/** The calls of `onError` and `onSignedOut`. */
const reports = []

const textOf = ({ message }) => message.text

/** Sets the user's state from an effect that runs before the parent has joined the room. */
function Mood({ update }) {
  useEffect(() => void update({ mood: 'fine' }).catch(() => {}), [update])
  return null
}

function Board({ user, board }) {
  const bus = useBus()
  const status = useConnectionStatus()
  const posts = useSubscription(board && `posts:${board}`, { from: 'earliest' })
  const cursors = useSubscription(board && `cursors:${board}`, { latestBy: 'sender', maxAgeMs: 60_000 })
  const metrics = useSubscription(board && { patterns: 'metric:*' }, { from: 'last', latestBy: 'channel' })
  const room = usePresence(board)
  const inbox = useLiveData(board && `user:${user}`, `/api/inbox?board=${board}`)
  const move = useThrottledPublish(board && `cursors:${board}`)
  const [copied, setCopied] = useState([])
  useSubscription(board && [`posts:${board}`, `user:${user}`], (event) => {
    handled.push([document.querySelector('output').title, event.channel ?? 'gap'])
    if (event.channel === `user:${user}`) setCopied((before) => [...before, textOf(event)])
    // This message pauses the handler until React has committed another board, and has not yet run its effects.
    if (event.message?.text !== 'pause') return undefined
    return new Promise((resolve) => {
      new MutationObserver(resolve).observe(document.querySelector('output'), { attributes: true })
    })
  })

  const shown = {
    user,
    board,
    status: status.type,
    isLoading: posts.isLoading || cursors.isLoading || room.isLoading,
    posts: posts.messages.map(textOf),
    hasGap: posts.gap !== undefined,
    cursors: cursors.messages.map(({ sender, message }) => `${sender} ${message.x}`),
    metrics: metrics.messages.map(textOf).sort(),
    members: room.members.map(({ id, state }) => `${id} ${state?.mood}`).sort(),
    inbox: inbox.data ?? null,
    copied,
    errors: [posts.error, room.error, inbox.error].map((error) => error?.code ?? error?.message ?? null),
  }
  renders.push(shown)
  useEffect(() => void Object.assign(globalThis, { bus, move, shown }))
  return (
    <output title={board}>
      {status.type} {board && <Mood update={room.update} />}
    </output>
  )
}

/** Makes the boundary above it show its fallback. */
function Suspend() {
  throw new Promise(() => {})
}

let ownBus

/** Returns a client that the application has created itself. */
function getOwnBus(servers) {
  const token = async () => {
    const text = await (await fetch('/api/token', { method: 'POST' })).text()
    return /[\w-]+\.[\w-]+\.[\w-]+/.exec(text)[0]
  }
  ownBus ??= connect({ servers, token, onError: ({ code }) => reports.push(code) })
  return ownBus
}

export function App({ user, board, isHidden, isGone, isSuspended, hasOwnBus, ...options }) {
  const Activity = React.Activity ?? Fragment
  const mode = React.Activity && { mode: isHidden ? 'hidden' : 'visible' }
  const provider = (
    <CarillonProvider
      tokenUrl="/api/token"
      {...options}
      servers={[...options.servers]}
      bus={hasOwnBus ? getOwnBus(options.servers) : undefined}
      user={user}
      onError={({ code }) => reports.push(code)}
      onSignedOut={() => reports.push(`${user} is signed out`)}
    >
      <Board user={user} board={board} />
    </CarillonProvider>
  )
  return (
    <StrictMode>
      <Suspense fallback={<progress />}>
        <Activity {...mode}>{!isGone && provider}</Activity>
        {isSuspended && <Suspend />}
      </Suspense>
    </StrictMode>
  )
}

if (globalThis.document) {
  let props = globalThis.initialProps
  const root = hydrateRoot(document.querySelector('main'), <App {...props} />)
  const show = (changes) => {
    props = { ...props, ...changes }
    root.render(<App {...props} />)
  }
  Object.assign(globalThis, { renders, handled, reports, show, version: React.version })
}
