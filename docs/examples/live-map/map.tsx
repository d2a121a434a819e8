// Shows the vehicles of one region. Replace the SVG with the markers of your map library.
'use client'
import { useSubscription } from 'carillon/react'

export function FleetMap({ region }: { region: string }) {
  const { messages } = useSubscription(
    { patterns: `pos:${region}:*` },
    { from: 'last', latestBy: 'channel', limit: 20_000 },
  )
  return (
    <svg viewBox="-180 -90 360 180" role="img" aria-label="Vehicles">
      {messages.map(({ channel, message }) => {
        if (!(message instanceof Uint8Array) || message.length !== 8) return null
        const view = new DataView(message.buffer, message.byteOffset)
        return <circle key={channel} id={channel} cx={view.getInt32(0) / 1e6} cy={-view.getInt32(4) / 1e6} r={1} />
      })}
    </svg>
  )
}
