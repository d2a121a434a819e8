import { randomBytes } from 'node:crypto'
import type { BroadcastFlags, ClusterMessage, ClusterResponse, Room } from 'socket.io-adapter'

/** A packet of Socket.IO. An event has its name and arguments in `data`, and an `id` if it wants an acknowledgement. */
export interface Packet {
  readonly type: number
  readonly data?: readonly unknown[]
  id?: number | undefined
}

/** The sockets that a call is meant for. No rooms stand for all sockets. */
export interface Target {
  readonly rooms: readonly Room[]
  readonly except: readonly Room[]
  readonly flags: BroadcastFlags
}

/** The server that wrote an entry, and its namespace. */
interface Source {
  readonly uid: string
  readonly nsp: string
}

/** The state of a socket from this position on. `closed`: it may return. `ended`: it has left or was disconnected. */
export interface SessionEntry extends Source {
  readonly type: 'session'
  readonly state: 'open' | 'closed' | 'ended'
  readonly sid: string
  readonly pid: string
  readonly rooms: readonly Room[]
  readonly data: unknown
}

/** The client of this session has returned to the server `uid`. */
interface ClaimEntry extends Source {
  readonly type: 'claim'
  readonly pid: string
}

/** What the servers write into their common log. */
export type Entry = ClusterMessage | ClusterResponse | SessionEntry | ClaimEntry

/** The event that a client gets for each entry of its session. It only carries the offset. */
export const offsetEvent = 'carillon:offset'

export const isTarget = ({ rooms, except }: Target, own: ReadonlySet<Room>): boolean =>
  (rooms.length === 0 || rooms.some((room) => own.has(room))) && !except.some((room) => own.has(room))

export const randomId = (): string => randomBytes(9).toString('base64url')

const bytesOf = (value: unknown): Buffer | undefined => {
  if (value instanceof ArrayBuffer) return Buffer.from(value)
  return ArrayBuffer.isView(value) ? Buffer.from(value.buffer, value.byteOffset, value.byteLength) : undefined
}

/**
 * Returns an object as JSON. If it holds bytes, they become base64 after a random marker, which no other text can
 * imitate. The result is then a list of the marker and the JSON.
 */
export const encode = (object: object): string => {
  let marker: string | undefined
  const json = JSON.stringify(object, function (this: { readonly [name: string]: unknown }, name, value) {
    const bytes = typeof value === 'object' ? bytesOf(this[name]) : undefined
    if (!bytes) return value
    marker ??= randomId()
    return marker + bytes.toString('base64')
  })
  return marker === undefined ? json : JSON.stringify([marker, json])
}

/** Takes the parsed result of `encode`. */
export const decode = <Decoded extends object>(parsed: Decoded | [string, string]): Decoded => {
  if (!Array.isArray(parsed)) return parsed
  const [marker, json] = parsed
  const isBytes = (value: unknown): value is string => typeof value === 'string' && value.startsWith(marker)
  return JSON.parse(json, (_, value) => (isBytes(value) ? Buffer.from(value.slice(marker.length), 'base64') : value))
}
