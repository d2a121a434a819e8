import { randomBytes } from 'node:crypto'
import type { BroadcastFlags, Room } from 'socket.io-adapter'

/** A packet of Socket.IO. An event has its name and arguments in `data`, and an `id` if it wants an acknowledgement. */
export interface Packet {
  readonly type: number
  readonly data?: readonly unknown[]
  readonly nsp?: string
  id?: number | undefined
}

/** The sockets that a call is meant for. No rooms stand for all sockets. */
export interface BroadcastTarget {
  readonly rooms: readonly Room[]
  readonly except: readonly Room[]
  readonly flags: BroadcastFlags
}

/**
 * A record of one session. `open` has the rooms of its socket from this position on, and `changed` only newer data.
 * After `closed` the client may return. After `ended` it has left, was disconnected, or has missed something.
 */
export interface SessionFields {
  readonly type: 'session'
  readonly state: 'open' | 'changed' | 'closed' | 'ended'
  readonly sid: string
  readonly pid: string
  /** Rises with each recovery, so that late records of the client's former server can be ignored. */
  readonly epoch: number
  readonly rooms?: readonly Room[] | undefined
  readonly data?: unknown
}

/** An entry with a `request` id expects a `reply` from the other servers. */
export type Fields =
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
  /** `values` complete the reply of a server. The acknowledgements of its clients follow later, each as an `ack`. */
  | { readonly type: 'reply'; readonly to: string; readonly values?: unknown[]; readonly ack?: readonly unknown[] }
  /** The client of this session has returned to the server that writes the claim. */
  | { readonly type: 'claim'; readonly pid: string; readonly request: string }
  | { readonly type: 'heartbeat' | 'goodbye' }
  | SessionFields

/** What the servers write into their common log. `uid` names the server, and `nsp` the namespace. */
export type AdapterEntry<Type = Fields['type']> = Fields & {
  readonly type: Type
  readonly uid: string
  readonly nsp: string
}

/** A session belongs to one namespace, whatever a returning client says. */
export const sessionKey = ({ nsp, pid }: { readonly nsp: string; readonly pid: string }): string => `${pid} ${nsp}`

/** The event that a client gets for each entry of its session. It only carries the offset. */
export const offsetEvent = 'carillon:offset'

export const isTarget = ({ rooms, except }: BroadcastTarget, own: ReadonlySet<Room>): boolean =>
  (rooms.length === 0 || rooms.some((room) => own.has(room))) && !except.some((room) => own.has(room))

export const randomId = (): string => randomBytes(9).toString('base64url')

const toBuffer = (value: unknown): Buffer | undefined => {
  if (value instanceof ArrayBuffer) return Buffer.from(value)
  return ArrayBuffer.isView(value) ? Buffer.from(value.buffer, value.byteOffset, value.byteLength) : undefined
}

/**
 * Returns an object as JSON. If it holds bytes, they become base64 after a random marker, which no other text can
 * imitate. The result is then a list of the marker and the JSON. With a fixed marker, results can be compared.
 */
export const encode = (object: object, createMarker = randomId): string => {
  let marker: string | undefined
  const json = JSON.stringify(object, function (this: { readonly [name: string]: unknown }, name, value) {
    const bytes = typeof value === 'object' ? toBuffer(this[name]) : undefined
    if (!bytes) return value
    marker ??= createMarker()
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
