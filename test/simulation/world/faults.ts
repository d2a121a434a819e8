import type { Prng } from '../../../src/tools/verify/prng.js'
import type { Weakness } from './incarnation.js'

/** A fault with its start and duration. `host` is an index. */
export type Fault = { readonly atMs: number; readonly forMs: number } /**
 * The process ends after `effects` more effects, and restarts after `forMs`. With `silent` its peers see no closed
 * socket, as after a power cut. With `lost` its last frames do not arrive.
 */ & (
  | {
      readonly kind: 'crash'
      readonly host: number
      readonly silent: boolean
      readonly lost: boolean
      readonly effects: number
    }
  /** A paused process, as by a long garbage collection. Frames that arrive meanwhile wait for it. */
  | { readonly kind: 'pause'; readonly host: number }
  /**
   * A suspended machine: without network, and with a stopped monotonic clock. Its wall clock is corrected `lagMs` after
   * the end.
   */
  | { readonly kind: 'suspend'; readonly host: number; readonly lagMs: number }
  /** Nothing passes from `a` to `b`, or in neither direction. */
  | { readonly kind: 'cut'; readonly a: number; readonly b: number; readonly oneWay: boolean }
  /** Nothing passes between these and all others. */
  | { readonly kind: 'partition'; readonly side: readonly number[] }
  /** The host has another secret, or its peer port is busy: all new connections from and to it are refused. */
  | { readonly kind: 'refuse'; readonly host: number }
  /** The connection between two breaks, with all that was under way; they may connect again. */
  | { readonly kind: 'reset'; readonly a: number; readonly b: number }
  /** Everything to, from and on this host takes longer. */
  | { readonly kind: 'slow'; readonly host: number; readonly byMs: number }
  /** The host is far away, behind a slow link, and slow at taking records. */
  | { readonly kind: 'weak'; readonly host: number; readonly weakness: Weakness }
  /** The wall clock is set to another time. */
  | { readonly kind: 'jump'; readonly host: number; readonly byMs: number }
  /** The wall clock is set right. */
  | { readonly kind: 'ntp'; readonly host: number }
  /** A graceful stop: drain, leave, gone; then a new life. */
  | { readonly kind: 'leave'; readonly host: number; readonly drainMs: number }
)

export type FaultKind = Fault['kind'] | 'swizzle' | 'twice' | 'blackout' | 'amnesia'

/** All that a swarm draws from; a blackout it may come to by itself. */
export const faultKinds: readonly FaultKind[] = [
  'crash',
  'twice',
  'pause',
  'suspend',
  'cut',
  'partition',
  'swizzle',
  'reset',
  'slow',
  'jump',
  'leave',
]

export interface FaultPlan {
  readonly kinds: readonly FaultKind[]
  readonly hosts: number
  /** From the start of the load to the time when everything heals. */
  readonly fromMs: number
  readonly untilMs: number
  /** Mean time from one fault to the next. */
  readonly everyMs: number
  readonly longestMs: number
  /** The most that a wall clock is set forward or back. */
  readonly maxJumpMs: number
}

/** All faults of a run, decided before it starts. */
export const planFaults = (plan: FaultPlan, prng: Prng): Fault[] => {
  const faults: Fault[] = []
  if (plan.kinds.length === 0) return faults
  for (
    let atMs = plan.fromMs + prng.exponential(plan.everyMs);
    atMs < plan.untilMs;
    atMs += prng.exponential(plan.everyMs)
  )
    faults.push(...make(prng.pick(plan.kinds), { atMs, forMs: prng.logUniform(20, plan.longestMs) }, plan, prng))
  return faults
}

interface Span {
  readonly atMs: number
  readonly forMs: number
}

const make = (kind: FaultKind, span: Span, plan: FaultPlan, prng: Prng): Fault[] => {
  const host = prng.below(plan.hosts)
  const other = plan.hosts > 1 ? (host + 1 + prng.below(plan.hosts - 1)) % plan.hosts : host
  switch (kind) {
    case 'crash':
      return [crash(host, span, prng)]
    case 'twice': {
      const laterMs = span.atMs + prng.logUniform(1, 2000)
      return [crash(host, span, prng), crash(other, { atMs: laterMs, forMs: span.forMs }, prng)]
    }
    case 'amnesia':
      return amnesia(span, plan, prng)
    case 'blackout':
      return Array.from({ length: plan.hosts }, (_, i) =>
        crash(i, { atMs: span.atMs + prng.logUniform(0.1, 50), forMs: span.forMs + prng.logUniform(1, 500) }, prng),
      )
    case 'pause':
      return [{ kind, host, ...span }]
    case 'suspend':
      return [{ kind, host, lagMs: prng.chance(0.5) ? 0 : prng.logUniform(10, 10_000), ...span }]
    case 'cut':
      return other === host ? [] : [{ kind, a: host, b: other, oneWay: prng.chance(0.4), ...span }]
    case 'reset':
      return other === host ? [] : [{ kind, a: host, b: other, atMs: span.atMs, forMs: 0 }]
    case 'refuse':
      return [{ kind, host, ...span }]
    case 'partition':
      return plan.hosts < 2 ? [] : [{ kind, side: someHosts(plan.hosts, prng), ...span }]
    case 'swizzle':
      return plan.hosts < 2 ? [] : swizzle(span, plan, prng)
    case 'slow':
      return [{ kind, host, byMs: prng.logUniform(5, 600), ...span }]
    case 'weak':
      return [{ kind, host, weakness: drawWeakness(prng), ...span }]
    case 'jump':
      return [
        {
          kind,
          host,
          byMs: (prng.chance(0.5) ? 1 : -1) * prng.logUniform(10, plan.maxJumpMs),
          atMs: span.atMs,
          forMs: 0,
        },
      ]
    case 'ntp':
      return Array.from({ length: plan.hosts }, (_, i) => ({
        kind,
        host: i,
        atMs: span.atMs + prng.logUniform(1, 2000),
        forMs: 0,
      }))
    case 'leave':
      return [{ kind, host, drainMs: prng.logUniform(1, 1000), ...span }]
  }
}

/**
 * One node, or one on each side of a partition, starts and dies again and again; then, if there was no partition, all
 * others are restarted, too.
 */
export const manyIncarnations = (hosts: number, incarnations: number, prng: Prng): Fault[] => {
  const lifetimeMs = 1200
  const forMs = incarnations * lifetimeMs
  const isSplit = hosts > 3 && prng.chance(0.5)
  const faults = Array.from({ length: incarnations }, (_, i) =>
    (isSplit ? [1, 3] : [1]).map((host): Fault => {
      return {
        kind: 'crash',
        host,
        atMs: 3000 + i * lifetimeMs,
        forMs: 1,
        silent: false,
        lost: prng.chance(0.5),
        effects: 0,
      }
    }),
  ).flat()
  if (isSplit) return [{ kind: 'partition', side: [0, 1], atMs: 2500, forMs }, ...faults]
  const others = Array.from({ length: hosts }, (_, host) => host).filter((host) => host !== 1)
  const leave = (host: number, i: number): Fault => {
    return { kind: 'leave', host, drainMs: 10, atMs: 3000 + forMs + i * 3000, forMs: 10 }
  }
  return [...faults, ...others.map(leave)]
}

/** One node is paused again and again, like a program with a long handler. It is too short a time to be excluded. */
export const pausesInARow = (hosts: number, untilMs: number, prng: Prng): Fault[] => {
  const [host, forMs, everyMs] = [prng.below(hosts), prng.pick([700, 1700, 1700]), prng.between(5500, 9000)]
  const count = prng.chance(0.8) ? Math.floor(untilMs / everyMs) : 0
  return Array.from({ length: count }, (_, i) => ({ kind: 'pause', host, atMs: (i + 1) * everyMs, forMs }))
}

const drawWeakness = (prng: Prng): Weakness => ({
  farMs: prng.logUniform(1, 80),
  bytesPerMs: prng.logUniform(30, 3000),
  recordMs: prng.chance(0.5) ? prng.logUniform(0.5, 30) : 0,
})

/** One host is weak until everything heals. Now and then it dies, is restarted, or is paused. */
export const weakIncarnation = (host: number, untilMs: number, prng: Prng): Fault[] => {
  const faults: Fault[] = [
    { kind: 'weak', host, weakness: drawWeakness(prng), atMs: prng.logUniform(1, 8000), forMs: untilMs },
  ]
  for (let atMs = prng.between(4000, 10_000); atMs < untilMs; atMs += prng.between(12_000, 25_000)) {
    const span = { atMs, forMs: prng.logUniform(200, 8000) }
    faults.push(
      prng.pick<Fault>([
        crash(host, span, prng),
        { kind: 'pause', host, ...span },
        { kind: 'leave', host, drainMs: 100, ...span },
      ]),
    )
  }
  return faults
}

const crash = (host: number, span: Span, prng: Prng): Fault => ({
  kind: 'crash',
  host,
  silent: prng.chance(0.3),
  lost: prng.chance(0.6),
  effects: prng.chance(0.5) ? 0 : prng.integer(1, 12),
  ...span,
})

/** A minority is cut off while the others go on. Then one of those restarts, and reaches only the minority. */
const amnesia = ({ atMs, forMs }: Span, { hosts }: FaultPlan, prng: Prng): Fault[] => {
  const restarted = prng.below(hosts)
  const side = Array.from({ length: Math.floor((hosts - 1) / 2) }, (_, i) => (restarted + 1 + i) % hosts)
  const awayMs = prng.between(2000, 6000)
  return [
    { kind: 'partition', side, atMs, forMs: awayMs },
    crash(restarted, { atMs: atMs + awayMs, forMs: prng.logUniform(1, 500) }, prng),
    { kind: 'partition', side: [...side, restarted], atMs: atMs + awayMs, forMs: 2000 + forMs },
  ]
}

const someHosts = (hosts: number, prng: Prng): number[] =>
  prng.sample(
    Array.from({ length: hosts }, (_, i) => i),
    1,
    hosts - 1,
  )

/** Clogs one host after the other, and unclogs them in another order: it finds more than any other fault. */
const swizzle = (span: Span, plan: FaultPlan, prng: Prng): Fault[] =>
  someHosts(plan.hosts + 1, prng)
    .filter((host) => host < plan.hosts)
    .map((host) => {
      const atMs = span.atMs + prng.next() * span.forMs * 0.5
      return { kind: 'partition', side: [host], atMs, forMs: prng.next() * span.forMs + 10 }
    })

export const faultText = (fault: Fault): string => {
  const { kind, atMs, forMs, ...rest } = fault
  return `${atMs.toFixed(0)} ms: ${kind} for ${forMs.toFixed(0)} ms ${JSON.stringify(rest)}`
}
