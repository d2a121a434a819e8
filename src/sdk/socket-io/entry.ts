// The entries that Socket.IO servers write into their shared log, and their encoding as JSON.
import { randomBytes } from 'node:crypto'
import type { BroadcastFlags, Room } from 'socket.io-adapter'

/**
 * A Socket.IO packet. An event has its name and arguments in `data`, and an `id` if the sender expects an
 * acknowledgement.
 */
export interface Packet {
  readonly type: number
  readonly data?: readonly unknown[]
  readonly nsp?: string
  id?: number | undefined
}

/** Selects the sockets that a broadcast is meant for. An empty list of rooms selects all sockets of the namespace. */
export interface BroadcastTarget {
  readonly rooms: readonly Room[]
  readonly except: readonly Room[]
  readonly flags: BroadcastFlags
}

/**
 * A log entry that describes one client's session. Its `state` is one of:
 * - `open`: the client is connected, and is in `rooms` from this log position on.
 * - `changed`: only the session's data has changed.
 * - `closed`: the client has disconnected and may recover.
 * - `ended`: the client cannot recover, because it left, was disconnected by the application, or missed an event.
 */
export interface SessionFields {
  readonly type: 'session'
  readonly state: 'open' | 'changed' | 'closed' | 'ended'
  readonly sid: string
  readonly pid: string
  /**
   * The session's epoch. It increases with each recovery, so that delayed entries from the client's former server can
   * be ignored.
   */
  readonly epoch: number
  readonly rooms?: readonly Room[] | undefined
  readonly data?: unknown
}

/** The content of a log entry. An entry with a `request` id expects a `reply` from each of the other servers. */
export type EntryContent =
  | {
      readonly type: 'event'
      readonly opts: BroadcastTarget
      readonly packet: Packet
      readonly request?: string | undefined
    }
  | { readonly type: 'join' | 'leave'; readonly opts: BroadcastTarget; readonly rooms: Room[] }
  | { readonly type: 'disconnect'; readonly opts: BroadcastTarget; readonly close: boolean }
  | { readonly type: 'fetch'; readonly opts: BroadcastTarget; readonly request: string }
  | { readonly type: 'serverEvent'; readonly args: unknown[]; readonly request?: string | undefined }
  /**
   * A Socket.IO server's reply to another server's request; `to` is the request's id. The first reply carries the
   * results in `values`. If the request was a broadcast, each client's acknowledgement follows in a further reply, in
   * `ack`.
   */
  | { readonly type: 'reply'; readonly to: string; readonly values?: unknown[]; readonly ack?: readonly unknown[] }
  /** Announces that the client of this session has reconnected to the server that writes this entry. */
  | { readonly type: 'claim'; readonly pid: string; readonly request: string }
  | { readonly type: 'heartbeat' | 'goodbye' }
  | SessionFields

/**
 * An entry in the log that all Socket.IO servers share. `uid` identifies the server that wrote it, and `nsp` is the
 * namespace.
 */
export type AdapterEntry<Type = EntryContent['type']> = EntryContent & {
  readonly type: Type
  readonly uid: string
  readonly nsp: string
}

/** Returns the key of a session. It includes the namespace, so that a client cannot recover into a different one. */
export const sessionKey = ({ nsp, pid }: { readonly nsp: string; readonly pid: string }): string => `${pid} ${nsp}`

/** The name of an event without content, which the adapter sends only to advance a client's recovery offset. */
export const offsetEvent = 'carillon:offset'

/** True if a broadcast selects a socket that is in the rooms `socketRooms`. */
export const isTarget = ({ rooms, except }: BroadcastTarget, socketRooms: ReadonlySet<Room>): boolean => {
  const isIncluded = rooms.length === 0 || rooms.some((room) => socketRooms.has(room))
  return isIncluded && !except.some((room) => socketRooms.has(room))
}

export const createRandomId = (): string => randomBytes(9).toString('base64url')

/** Returns a Buffer over the bytes of an ArrayBuffer or a typed array, or undefined for any other value. */
const toBuffer = (value: unknown): Buffer | undefined => {
  if (value instanceof ArrayBuffer) return Buffer.from(value)
  return ArrayBuffer.isView(value) ? Buffer.from(value.buffer, value.byteOffset, value.byteLength) : undefined
}

/**
 * Encodes an object as JSON, with support for binary values. Each binary value becomes a base64 string prefixed with a
 * random marker, so that no ordinary string can be mistaken for one. If there are binary values, the result is the JSON
 * array `[marker, json]`. Pass a `createMarker` that returns a constant to make the output deterministic.
 */
export const encode = (object: object, createMarker = createRandomId): string => {
  let marker: string | undefined
  const json = JSON.stringify(object, function (this: { readonly [name: string]: unknown }, name, value) {
    const bytes = typeof value === 'object' ? toBuffer(this[name]) : undefined
    if (!bytes) return value
    marker ??= createMarker()
    return marker + bytes.toString('base64')
  })
  return marker === undefined ? json : JSON.stringify([marker, json])
}

/**
 * Restores an object that `encode` has encoded. The argument is the output of `encode`, already parsed with
 * `JSON.parse`.
 */
export const decode = <Decoded extends object>(parsed: Decoded | [string, string]): Decoded => {
  if (!Array.isArray(parsed)) return parsed
  const [marker, json] = parsed
  return JSON.parse(json, (_, value: unknown) => {
    const isBytes = typeof value === 'string' && value.startsWith(marker)
    return isBytes ? Buffer.from(value.slice(marker.length), 'base64') : value
  })
}
