// Shares the user's pointer, and draws everybody else's.
'use client'
import { useSubscription, useThrottledPublish } from 'carillon/react'

export function Cursors({ board, userId }: { board: string; userId: string }) {
  const channel = `board:${board}:cursors` as const
  const move = useThrottledPublish(channel)
  const { messages } = useSubscription(channel, { latestBy: 'sender', maxAgeMs: 5000 })
  const others = messages.filter(({ sender, message: { x, y } }) => sender !== userId && [x, y].every(Number.isFinite))
  return (
    <div
      style={{ position: 'relative', height: 400, overflow: 'hidden' }}
      onPointerMove={({ nativeEvent }) => move({ x: nativeEvent.offsetX, y: nativeEvent.offsetY })}
    >
      {others.map(({ sender, message: { x, y } }) => (
        <mark key={sender} style={{ position: 'absolute', left: x, top: y, pointerEvents: 'none' }}>
          {sender}
        </mark>
      ))}
    </div>
  )
}
