import type { Bus, Room } from 'carillon/client'
import { useEffect, useState } from 'react'

/** Returns the newest events of a channel, and begins with its history. An event without `message` is a gap. */
export function useRecent<Body extends object>(bus: Bus, channel: string, count: number) {
  const [events, setEvents] = useState<{ id: string; message?: Body }[]>([])
  useEffect(() => {
    const subscription = bus.subscribe<Body>(
      channel,
      ({ id = crypto.randomUUID(), message }) => setEvents((before) => [...before, { id, message }].slice(-count)),
      { from: `last:${count}` },
    )
    return () => {
      subscription.close()
      setEvents([])
    }
  }, [bus, channel, count])
  return events
}

/** Returns the newest message of each channel that matches. With `forgetMs`, it drops a message after that time. */
export function useLatest<Body extends object>(bus: Bus, pattern: string, forgetMs?: number) {
  const [latest, setLatest] = useState<Record<string, Body | undefined>>({})
  useEffect(() => {
    const subscription = bus.subscribe<Body>(
      { patterns: [pattern] },
      ({ type, channel, message }) => {
        if (type === 'gap') return
        setLatest((all) => ({ ...all, [channel]: message }))
        const forget = () => setLatest((all) => (all[channel] === message ? { ...all, [channel]: undefined } : all))
        if (forgetMs) setTimeout(forget, forgetMs)
      },
      { from: 'last' },
    )
    return () => {
      subscription.close()
      setLatest({})
    }
  }, [bus, pattern, forgetMs])
  return Object.keys(latest)
    .sort()
    .flatMap((channel) => latest[channel] ?? [])
}

/** Joins a room. Returns its members, and the node that the page is connected to. */
export function useRoom(bus: Bus, name: string, member: string) {
  const [members, setMembers] = useState<Room['members']>([])
  const [server, setServer] = useState<string>()
  useEffect(() => {
    const presence = bus.presence(name, {
      member,
      onChange: (room) => setMembers(room.members),
      onStatus: (status) => setServer(status.type === 'connected' ? status.server : undefined),
    })
    return () => void presence.close()
  }, [bus, name, member])
  return { members, server }
}
