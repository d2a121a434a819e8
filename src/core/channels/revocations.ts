// Which users are locked out. Each revocation is a lasting value in a hidden database, so it reaches every node, and
// outlives rolling restarts, by the same code as any other value. This file indexes those values by subject.
import type { Refusal } from '../errors.js'
import type { NewMessage } from '../log/record.js'
import type { Entry } from '../log/record-store.js'

/** Clients cannot use this database, because its name is a control character. */
export const revocationDatabase = '\u0002'
/** The database of a revocation that applies to all databases. */
export const allDatabases = '*'

const yearMs = 365 * 86_400_000

/** How long each kind of revocation is kept, and how many a node may hold: in total, and per byte of `memoryBytes`. */
export const revocationLimits = { keptMs: { tokens: yearMs, ban: 100 * yearMs }, count: 100_000, perByte: 1 / 16_384 }

/** The two kinds are separate values, so that revoking tokens at one node cannot overwrite a ban at another. */
export interface Revocation {
  readonly kind: 'tokens' | 'ban'
  readonly database: string
  readonly subject: string
  /** When the revocation was made, in milliseconds since 1970. `tokens` refuses all that were issued earlier. */
  readonly atMs: number
  /** When it ends. It is 0 for a ban that was lifted. */
  readonly untilMs: number
}

export const toMessage = ({ kind, database, subject, atMs, untilMs }: Revocation): NewMessage => ({
  database: revocationDatabase,
  channel: [kind, database, subject].join('\0'),
  head: '',
  tail: `"atMs":${atMs},"untilMs":${untilMs}}`,
})

const parse = ({ channel, tail }: Entry): Revocation => {
  const [kind, database = '', subject = ''] = channel.split('\0')
  const [atMs = 0, untilMs = 0] = tail.match(/\d+/g)?.map(Number) ?? []
  return { kind: kind === 'ban' ? kind : 'tokens', database, subject, atMs, untilMs }
}

export const keptMsOf = (channel: string): number =>
  revocationLimits.keptMs[channel.startsWith('ban') ? 'ban' : 'tokens']

const full: Refusal = {
  code: 'bad_request',
  reason: 'the nodes hold as many revocations as they can: use --revoked-tokens, or raise their heap',
}

export class Revocations {
  readonly bySubject = new Map<string, readonly (Revocation & { readonly cell: number })[]>()
  /** The subjects that have a new revocation. The shell checks their connections, and empties this set. */
  readonly changed = new Set<string>()
  #count = 0
  readonly #max: number

  constructor(memoryBytes: number) {
    this.#max = Math.min(revocationLimits.count, memoryBytes * revocationLimits.perByte)
  }

  /** Returns a refusal unless there is room for this many more revocations. No other traffic can take that room. */
  checkRoom(count: number): Refusal | undefined {
    return count > 0 && this.#count + count > this.#max ? full : undefined
  }

  /** Adds the revocation that `entry` holds to `bySubject` if `count` is 1, or removes it if `count` is -1. */
  update(entry: Entry, count: 1 | -1): void {
    const revocation = { ...parse(entry), cell: entry.cell }
    const { subject } = revocation
    const own = (this.bySubject.get(subject) ?? []).filter(({ cell }) => cell !== entry.cell)
    this.#count += count
    if (count > 0 && !this.has(revocation)) this.changed.add(subject)
    if (count > 0) own.push(revocation)
    if (own.length > 0) this.bySubject.set(subject, own)
    else this.bySubject.delete(subject)
  }

  /** True if this node has exactly this revocation, or one that has replaced it. */
  has({ subject, kind, database, atMs, untilMs }: Revocation): boolean {
    const own = this.bySubject.get(subject)?.find((each) => each.kind === kind && each.database === database)
    return own !== undefined && (own.atMs > atMs || (own.atMs === atMs && own.untilMs === untilMs))
  }

  /**
   * Returns the revocation that keeps a user out of a wanted database, if there is one. `issuedMs` is undefined
   * for a token without `iat`. Such a token counts as old until an operator lifts the user's ban.
   */
  find(
    subject: string,
    isWanted: (database: string) => boolean,
    issuedMs: number | undefined,
    wallMs: number,
  ): Revocation | undefined {
    const own = this.bySubject.get(subject) ?? []
    const isLifted = ({ database, atMs }: Revocation): boolean =>
      own.some((each) => each.untilMs === 0 && [database, allDatabases].includes(each.database) && each.atMs >= atMs)
    const running = own.filter(
      ({ database, untilMs }) => untilMs > wallMs && (database === allDatabases || isWanted(database)),
    )
    return (
      running.find(({ kind }) => kind === 'ban') ??
      running.find((each) => (issuedMs === undefined ? !isLifted(each) : issuedMs < each.atMs))
    )
  }
}
