// Shares the user's pointer, and draws everybody else's. For a user who may only watch, pass `canPoint={false}`.
// Otherwise the client asks your backend for a new token every five seconds while the pointer moves.
'use client'
import { useSubscription, useThrottledPublish } from 'carillon/react'
import type { PointerEvent } from 'react'

export function Board({ id, userId, canPoint = true }: { id: string; userId: string; canPoint?: boolean }) {
  const channel = `doc:${id}:cursors` as const
  const publish = useThrottledPublish(canPoint ? channel : null, { intervalMs: 100, ttlMs: 1000 })
  const { messages } = useSubscription(channel, { latestBy: 'sender', maxAgeMs: 5000 })

  function onPointerMove({ clientX, clientY, currentTarget }: PointerEvent) {
    const { left, top } = currentTarget.getBoundingClientRect()
    publish({ x: Math.round(clientX - left), y: Math.round(clientY - top) })
  }

  // The coordinates come from another user's browser, so they may be anything.
  const others = messages.filter(({ sender, message: { x, y } }) => sender !== userId && [x, y].every(Number.isFinite))
  return (
    <div style={{ position: 'relative', height: 400, overflow: 'hidden' }} onPointerMove={onPointerMove}>
      {others.map(({ sender, message }) => {
        const translate = `${message.x}px ${message.y}px`
        // The transition fills the time between two positions, so it is as long as `intervalMs`.
        const transition = 'translate 100ms linear'
        return (
          <span key={sender} style={{ position: 'absolute', translate, transition }}>
            ↖ {sender}
          </span>
        )
      })}
    </div>
  )
}
