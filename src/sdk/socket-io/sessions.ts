// Saves Socket.IO sessions to the log that all Socket.IO servers share, so that a client can recover its session at any
// server. Each server saves the sessions of its connected sockets, and of its disconnected clients that may still
// recover.
//
// An application may change `socket.data` at any time, even after a disconnect, and Socket.IO does not report such
// changes. So the data is compared with its last saved copy at intervals, and once more when another server takes over
// the session.
import type { Room } from 'socket.io-adapter'
import { encode, type SessionFields, sessionKey } from './entry.js'
import type { Log, ReadBackCallback } from './log.js'

export const sessionLimits = {
  /** How often `socket.data` is checked for changes. After a crash, a recovered socket's data is at most this old. */
  checkMs: 2000,
}

/** A session for which this server is responsible. */
export interface OwnedSession extends Pick<SessionFields, 'sid' | 'pid' | 'epoch'> {
  readonly nsp: string
  /**
   * The object from which `socket.data` is read. It is the socket until the disconnect, and then an object with only
   * the data, so that the socket can be garbage-collected.
   */
  source: { readonly data: unknown }
  /** The encoded `socket.data`, as it was last written to the log. */
  snapshot?: string
  /** The wall-clock time, in milliseconds, after which the disconnected client can no longer recover. */
  expiresAt?: number
  /** True if the session cannot be recovered, because its client may have missed an event that is not in the log. */
  isInvalidated?: true
  timer?: NodeJS.Timeout
}

export class Sessions {
  readonly #all = new Map<string, OwnedSession>()

  /** `maxDisconnectionMs` is how long a client may be disconnected and still recover. */
  constructor(
    private readonly log: Log,
    private readonly maxDisconnectionMs: number,
    private readonly onError: (error: unknown) => void,
  ) {}

  /**
   * Starts checking a session's data for changes periodically. Each session gets its own timer, so that the checks of
   * many sessions are spread over time.
   */
  add(session: OwnedSession): void {
    this.#drop(this.#all.get(sessionKey(session)))
    this.#all.set(sessionKey(session), session)
    session.timer = setInterval(() => this.#check(session), sessionLimits.checkMs).unref()
  }

  /**
   * Writes a session to the log. If the session's data cannot be encoded, the session is marked as ended, so that a
   * client cannot recover it with outdated data.
   */
  write(
    session: OwnedSession,
    state: SessionFields['state'],
    rooms?: readonly Room[],
    onReadBack?: ReadBackCallback,
  ): void {
    const { nsp, sid, pid, epoch, source, isInvalidated } = session
    const head = { type: 'session', sid, pid, epoch } as const
    session.snapshot = createSnapshot(session)
    try {
      this.log.append(nsp, { ...head, state: isInvalidated ? 'ended' : state, rooms, data: source.data }, onReadBack)
    } catch (cause) {
      const text = 'socket.data or a room cannot be written as JSON, so the client cannot recover'
      this.onError(new TypeError(text, { cause }))
      this.log.append(nsp, { ...head, state: 'ended' }, onReadBack)
    }

    if (state === 'ended') this.#drop(session)
    if (state !== 'closed') return
    session.expiresAt = Date.now() + this.maxDisconnectionMs
    // Replace the reference to the socket with just its data, so that the socket can be freed. Do so only after the
    // application's `disconnect` listeners have run, because they may still replace `socket.data`.
    queueMicrotask(() => {
      session.source = { data: source.data }
    })
  }

  /**
   * Writes the latest data of a session to the log, and gives up ownership of the session. Returns false if this server
   * did not own the session.
   */
  handOver(key: string): boolean {
    const session = this.#all.get(key)
    if (session) this.#check(session)
    this.#drop(session)
    return session !== undefined
  }

  handOverAll(): void {
    for (const key of this.#all.keys()) this.handOver(key)
  }

  /** Makes all sessions of this server unrecoverable, because their clients may have missed events. */
  invalidateAll(): void {
    for (const session of this.#all.values()) session.isInvalidated = true
  }

  /** Writes a session to the log if its data has changed, and forgets the session if it has expired. */
  #check(session: OwnedSession): void {
    if (createSnapshot(session) !== session.snapshot) this.write(session, 'changed')
    if (session.expiresAt && session.expiresAt < Date.now()) this.#drop(session)
  }

  #drop(session: OwnedSession | undefined): void {
    clearInterval(session?.timer)
    if (session) this.#all.delete(sessionKey(session))
  }
}

/** Returns a text that changes whenever the session must be written to the log again. */
const createSnapshot = ({ source: { data }, isInvalidated }: OwnedSession): string => {
  try {
    return encode({ data, isInvalidated }, () => 'bytes:')
  } catch {
    return 'no JSON'
  }
}
