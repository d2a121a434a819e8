// The sessions that this server answers for: those of its sockets, and those of its clients that are away.
//
// A program may change `socket.data` at any time, also after a disconnect, and Socket.IO does not say when. So the
// data is compared with its last record at intervals, and once more when another server claims the session.
import type { Room } from 'socket.io-adapter'
import { encode, type SessionFields, sessionKey } from './entry.js'
import type { Log, Returned } from './log.js'

export const sessionLimits = {
  /** After a crash, `socket.data` is at most this old. */
  checkMs: 2000,
}

export interface Held extends Pick<SessionFields, 'sid' | 'pid' | 'epoch'> {
  readonly nsp: string
  /** The socket. After a disconnect, only its data is kept. */
  source: { readonly data: unknown }
  /** The data in the last record. */
  snapshot?: string
  /** When its client can no longer return, in calendar milliseconds. */
  expiresAt?: number
  /** True if its client may have missed an event that is not in the log. */
  isSpoilt?: true
  timer?: NodeJS.Timeout
}

export class Sessions {
  readonly #all = new Map<string, Held>()

  /** `awayMs`: how long a client may be away. */
  constructor(
    private readonly log: Log,
    private readonly awayMs: number,
    private readonly onError: (error: unknown) => void,
  ) {}

  /** Each session has a timer of its own, so that the checks of many sessions are spread over time. */
  hold(held: Held): void {
    this.#drop(this.#all.get(sessionKey(held)))
    this.#all.set(sessionKey(held), held)
    held.timer = setInterval(() => this.#check(held), sessionLimits.checkMs).unref()
  }

  /** A session whose data cannot be written ends, because it must not return with older data. */
  write(held: Held, state: SessionFields['state'], rooms?: readonly Room[], returned?: Returned): void {
    const { nsp, sid, pid, epoch, source, isSpoilt } = held
    const head = { type: 'session', sid, pid, epoch } as const
    held.snapshot = takeSnapshot(held)
    try {
      this.log.append(nsp, { ...head, state: isSpoilt ? 'ended' : state, rooms, data: source.data }, returned)
    } catch (cause) {
      const text = 'socket.data or a room cannot be written as JSON, so the client cannot recover'
      this.onError(new TypeError(text, { cause }))
      this.log.append(nsp, { ...head, state: 'ended' }, returned)
    }
    if (state === 'ended') this.#drop(held)
    if (state !== 'closed') return
    held.expiresAt = Date.now() + this.awayMs
    // The listeners for `disconnect` run first, and may replace the data.
    queueMicrotask(() => Object.assign(held, { source: { data: source.data } }))
  }

  /** Writes the latest data of a session, and stops answering for it. Returns false if this server did not have it. */
  handOver(key: string): boolean {
    const held = this.#all.get(key)
    if (held) this.#check(held)
    this.#drop(held)
    return held !== undefined
  }

  handOverAll(): void {
    for (const key of this.#all.keys()) this.handOver(key)
  }

  spoilAll(): void {
    for (const held of this.#all.values()) held.isSpoilt = true
  }

  #check(held: Held): void {
    if (takeSnapshot(held) !== held.snapshot) this.write(held, 'changed')
    if (held.expiresAt && held.expiresAt < Date.now()) this.#drop(held)
  }

  #drop(held: Held | undefined): void {
    clearInterval(held?.timer)
    if (held) this.#all.delete(sessionKey(held))
  }
}

const takeSnapshot = ({ source: { data }, isSpoilt }: Held): string => {
  try {
    return encode({ data, isSpoilt }, () => 'bytes:')
  } catch {
    return 'no JSON'
  }
}
