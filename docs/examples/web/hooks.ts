import type { Bus, BusEvent, Presence, Room } from 'carillon/client'
import { useEffect, useRef, useState } from 'react'

let gapCount = 0

/** Returns the newest events of a channel, starting with its history. An event without `message` is a gap. */
export function useRecent<Body extends object>(bus: Bus, channel: string, count: number) {
  const [events, setEvents] = useState<{ id: string; message?: Body }[]>([])
  useEffect(() => {
    const subscription = bus.subscribe<Body>(
      channel,
      ({ id = `gap-${gapCount++}`, message }) => setEvents((before) => [...before, { id, message }].slice(-count)),
      { from: `last:${count}` },
    )
    return () => {
      subscription.close()
      setEvents([])
    }
  }, [bus, channel, count])
  return events
}

/** Returns the newest message of each channel that matches the pattern. */
export function useLatest<Body extends object>(bus: Bus, pattern: string) {
  const [latest, setLatest] = useState<Record<string, Body>>({})
  useEffect(() => {
    let subscription = subscribe()
    function subscribe() {
      let hasValues = false
      const onEvent = ({ type, channel, message }: BusEvent<Body>) => {
        if (type === 'message') {
          hasValues = true
          setLatest((all) => ({ ...all, [channel]: message }))
        } else if (hasValues) {
          // After a gap, any value may be stale, so start over.
          subscription.close()
          setLatest({})
          subscription = subscribe()
        }
      }
      return bus.subscribe<Body>({ patterns: [pattern] }, onEvent, { from: 'last' })
    }
    return () => {
      subscription.close()
      setLatest({})
    }
  }, [bus, pattern])
  return Object.keys(latest)
    .sort()
    .flatMap((channel) => latest[channel] ?? [])
}

/** Returns the newest signal of each sender on a channel, and drops it after `forgetMs`. */
export function useSignals<Body extends object>(bus: Bus, channel: string, forgetMs: number) {
  const [signals, setSignals] = useState<{ sender: string; message: Body }[]>([])
  useEffect(() => {
    const subscription = bus.subscribe<Body>(channel, (event) => {
      if (event.type === 'gap' || !event.sender) return
      const signal = { sender: event.sender, message: event.message }
      setSignals((all) => [...all.filter(({ sender }) => sender !== signal.sender), signal])
      setTimeout(() => setSignals((all) => all.filter((each) => each !== signal)), forgetMs)
    })
    return () => void subscription.close()
  }, [bus, channel, forgetMs])
  return signals
}

/** Joins a room. Returns its members, the URL of the connected node, and a function that sets the user's status. */
export function useRoom(bus: Bus, name: string, member: string) {
  const [members, setMembers] = useState<Room['members']>([])
  const [server, setServer] = useState<string>()
  const current = useRef<Presence>(undefined)
  useEffect(() => {
    const presence = bus.presence(name, {
      member,
      onChange: (room) => setMembers(room.members),
      onStatus: (status) => setServer(status.type === 'connected' ? status.server : undefined),
    })
    current.current = presence
    return () => void presence.close()
  }, [bus, name, member])
  const update = (state: object) => current.current?.update(state).catch(console.error)
  return { members, server, update }
}
