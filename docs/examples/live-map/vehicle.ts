// Reports a position twice a second, in eight bytes: the longitude and the latitude, in millionths of a degree.
import type { Bus } from 'carillon/client'

type Position = { longitude: number; latitude: number }

export function reportPositions(bus: Bus, region: string, id: string, locate: () => Position) {
  const commands = bus.subscribe(`commands:${id}`, ({ message }) => console.log(message))
  const timer = setInterval(() => {
    const { longitude, latitude } = locate()
    const view = new DataView(new ArrayBuffer(8))
    view.setInt32(0, longitude * 1e6)
    view.setInt32(4, latitude * 1e6)
    bus.publish(`pos:${region}:${id}`, view, { ephemeral: true, ttlMs: 5000 })
  }, 500)

  return () => {
    clearInterval(timer)
    commands.close()
  }
}
