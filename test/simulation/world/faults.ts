// The kinds of faults, and the random plan of faults for a run. `fault-injector.ts` executes that plan.

import { computeMajority } from '../../../src/core/cluster/quorum.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import type { Weakness } from './incarnation.js'

/** When a fault begins, and how long it lasts. */
interface Span {
  readonly atMs: number
  readonly forMs: number
}

export type Fault = Span & FaultDetail

/** What a fault does. Hosts are given by their index. */
type FaultDetail =
  /** The process crashes, and restarts at the end of the span. */
  | {
      readonly kind: 'crash'
      readonly host: number
      /** True if its peers see no closed socket, as after a power failure. */
      readonly silent: boolean
      /** True if the frames that it has in flight are dropped. */
      readonly lost: boolean
      /** The number of effects that it still executes, so that it can crash in the middle of a step. */
      readonly effects: number
    }
  /** A paused process, as by a long garbage collection. Frames that arrive meanwhile wait for it. */
  | { readonly kind: 'pause'; readonly host: number }
  /**
   * A suspended machine: without network, and with a stopped monotonic clock. Its wall clock is corrected `lagMs` after
   * the end.
   */
  | { readonly kind: 'suspend'; readonly host: number; readonly lagMs: number }
  /** All frames from `a` to `b` are blocked. Unless `oneWay` is set, so are those from `b` to `a`. */
  | { readonly kind: 'cut'; readonly a: number; readonly b: number; readonly oneWay: boolean }
  /** All frames between the hosts of `side` and the other hosts are blocked. */
  | { readonly kind: 'partition'; readonly side: readonly number[] }
  /** The host has another secret, or its peer port is busy: all new connections from and to it are refused. */
  | { readonly kind: 'refuse'; readonly host: number }
  /** The connection between two hosts is reset, and its frames in flight are dropped. The hosts may reconnect. */
  | { readonly kind: 'reset'; readonly a: number; readonly b: number }
  /** The frames to and from this host, and its timers, are delayed. */
  | { readonly kind: 'slow'; readonly host: number; readonly byMs: number }
  /** The host has a high latency, a low bandwidth and a slow CPU. */
  | { readonly kind: 'weak'; readonly host: number; readonly weakness: Weakness }
  /** The wall clock jumps forward or back. */
  | { readonly kind: 'jump'; readonly host: number; readonly byMs: number }
  /** The wall clock is corrected. */
  | { readonly kind: 'ntp'; readonly host: number }
  /** A graceful restart: the node drains, leaves the cluster and exits. Then a new incarnation starts. */
  | { readonly kind: 'leave'; readonly host: number; readonly drainMs: number }
  /** The machine fails for good. At the end of the span, a node with a new name starts at its address. */
  | { readonly kind: 'replace'; readonly host: number }
  /** The spare hosts are members. Each node is reconfigured within `spreadMs` of the span's start, and of its end. */
  | { readonly kind: 'resize'; readonly spreadMs: number }

/**
 * What a profile can select. The last five stand for several faults:
 * - `swizzle` isolates hosts one after the other, and reconnects them in another order.
 * - `twice` crashes two hosts in quick succession.
 * - `blackout` crashes all hosts.
 * - `amnesia` lets a restarted node meet only a stale minority.
 * - `refound` restarts a majority while the other hosts are out of its reach.
 */
export type FaultKind = Exclude<Fault['kind'], 'resize'> | 'swizzle' | 'twice' | 'blackout' | 'amnesia' | 'refound'

/**
 * The kinds from which the profile `swarm` draws a subset. It needs no `blackout`, because crashes can add up to one.
 */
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
  /** How many of the hosts are members. They come first. */
  readonly members: number
  /** The period in which faults begin. */
  readonly fromMs: number
  readonly untilMs: number
  /** Mean time from one fault to the next. */
  readonly everyMs: number
  /** The longest duration of a fault. */
  readonly longestMs: number
  /** The most that a wall clock is set forward or back. */
  readonly maxJumpMs: number
}

/** Draws all faults of a run before it starts, so that `minimize` can omit some without changing the others. */
export const planFaults = (plan: FaultPlan, prng: Prng): Fault[] => {
  const faults: Fault[] = []
  if (plan.kinds.length === 0) return faults
  for (
    let atMs = plan.fromMs + prng.exponential(plan.everyMs);
    atMs < plan.untilMs;
    atMs += prng.exponential(plan.everyMs)
  )
    faults.push(
      ...createFaults(prng.pick(plan.kinds), { atMs, forMs: logUniform(prng, 20, plan.longestMs) }, plan, prng),
    )
  return faults
}

const createFaults = (kind: FaultKind, span: Span, plan: FaultPlan, prng: Prng): Fault[] => {
  const host = prng.below(plan.hosts)
  const other = plan.hosts > 1 ? (host + 1 + prng.below(plan.hosts - 1)) % plan.hosts : host
  switch (kind) {
    case 'crash':
      return [crash(host, span, prng)]
    case 'twice': {
      const laterMs = span.atMs + logUniform(prng, 1, 2000)
      return [crash(host, span, prng), crash(other, { atMs: laterMs, forMs: span.forMs }, prng)]
    }
    case 'amnesia':
      return amnesia(span, plan, prng)
    case 'refound':
      return refound(span, plan, prng)
    case 'blackout':
      return Array.from({ length: plan.hosts }, (_, i) =>
        crash(i, { atMs: span.atMs + logUniform(prng, 0.1, 50), forMs: span.forMs + logUniform(prng, 1, 500) }, prng),
      )
    case 'pause':
    case 'replace':
      return [{ kind, host, ...span }]
    case 'suspend':
      return [{ kind, host, lagMs: prng.chance(0.5) ? 0 : logUniform(prng, 10, 10_000), ...span }]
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
      return [{ kind, host, byMs: logUniform(prng, 5, 600), ...span }]
    case 'weak':
      return [{ kind, host, weakness: drawWeakness(prng), ...span }]
    case 'jump':
      return [
        {
          kind,
          host,
          byMs: (prng.chance(0.5) ? 1 : -1) * logUniform(prng, 10, plan.maxJumpMs),
          atMs: span.atMs,
          forMs: 0,
        },
      ]
    case 'ntp':
      return Array.from({ length: plan.hosts }, (_, i) => ({
        kind,
        host: i,
        atMs: span.atMs + logUniform(prng, 1, 2000),
        forMs: 0,
      }))
    case 'leave':
      return [{ kind, host, drainMs: logUniform(prng, 1, 1000), ...span }]
  }
}

/**
 * Plans a crash loop of one node, or of one node on each side of a partition. Without a partition, all other nodes are
 * restarted afterwards.
 */
export const planCrashLoop = (hosts: number, incarnations: number, prng: Prng): Fault[] => {
  const lifetimeMs = 1200
  const forMs = incarnations * lifetimeMs
  const isPartitioned = hosts > 3 && prng.chance(0.5)
  const faults = Array.from({ length: incarnations }, (_, i) =>
    (isPartitioned ? [1, 3] : [1]).map((host): Fault => {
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
  if (isPartitioned) return [{ kind: 'partition', side: [0, 1], atMs: 2500, forMs }, ...faults]
  const others = Array.from({ length: hosts }, (_, host) => host).filter((host) => host !== 1)
  const leave = (host: number, i: number): Fault => {
    return { kind: 'leave', host, drainMs: 10, atMs: 3000 + forMs + i * 3000, forMs: 10 }
  }
  return [...faults, ...others.map(leave)]
}

/** Plans that the cluster grows by its spare hosts and shrinks again, once or more. */
export const planResizes = (untilMs: number, prng: Prng): Fault[] => {
  const faults: Fault[] = []
  let atMs = prng.between(3000, 6000)
  while (atMs < untilMs) {
    const spreadMs = logUniform(prng, 10, 2000)
    const forMs = prng.between(5000, 12_000)
    faults.push({ kind: 'resize', spreadMs, atMs, forMs })
    atMs += forMs + prng.between(7000, 12_000)
  }
  return faults
}

/** Plans repeated pauses of one node, as by a blocked event loop. Each is too short for the node to be excluded. */
export const planRepeatedPauses = (hosts: number, untilMs: number, prng: Prng): Fault[] => {
  const [host, forMs, everyMs] = [prng.below(hosts), prng.pick([700, 1700, 1700]), prng.between(5500, 9000)]
  const count = prng.chance(0.8) ? Math.floor(untilMs / everyMs) : 0
  return Array.from({ length: count }, (_, i) => ({ kind: 'pause', host, atMs: (i + 1) * everyMs, forMs }))
}

const drawWeakness = (prng: Prng): Weakness => ({
  farMs: logUniform(prng, 1, 80),
  bytesPerMs: logUniform(prng, 30, 3000),
  recordMs: prng.chance(0.5) ? logUniform(prng, 0.5, 30) : 0,
})

/** Plans a host that is weak until all faults end. It also crashes, restarts or is paused from time to time. */
export const planWeakHost = (host: number, untilMs: number, prng: Prng): Fault[] => {
  const faults: Fault[] = [
    { kind: 'weak', host, weakness: drawWeakness(prng), atMs: logUniform(prng, 1, 8000), forMs: untilMs },
  ]
  for (let atMs = prng.between(4000, 10_000); atMs < untilMs; atMs += prng.between(12_000, 25_000)) {
    const span = { atMs, forMs: logUniform(prng, 200, 8000) }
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

/**
 * A minority is partitioned while the majority continues. Then a node of the majority restarts, and reaches only the
 * minority.
 */
const amnesia = ({ atMs, forMs }: Span, { hosts }: FaultPlan, prng: Prng): Fault[] => {
  const restarted = prng.below(hosts)
  const side = Array.from({ length: Math.floor((hosts - 1) / 2) }, (_, i) => (restarted + 1 + i) % hosts)
  const awayMs = prng.between(2000, 6000)
  return [
    { kind: 'partition', side, atMs, forMs: awayMs },
    crash(restarted, { atMs: atMs + awayMs, forMs: logUniform(prng, 1, 500) }, prng),
    { kind: 'partition', side: [...side, restarted], atMs: atMs + awayMs, forMs: 2000 + forMs },
  ]
}

/** A majority of the members restarts, and reaches the other hosts only after it has founded a cluster. */
const refound = ({ atMs, forMs }: Span, { members }: FaultPlan, prng: Prng): Fault[] => {
  const first = prng.below(members)
  const side = Array.from({ length: computeMajority(members) }, (_, i) => (first + i) % members)
  const crashes = side.map((host) => crash(host, { atMs, forMs: logUniform(prng, 50, 1000) }, prng))
  return [{ kind: 'partition', side, atMs, forMs: 1500 + forMs }, ...crashes]
}

const someHosts = (hosts: number, prng: Prng): number[] =>
  prng.sample(
    Array.from({ length: hosts }, (_, i) => i),
    1,
    hosts - 1,
  )

/** Isolates one host after the other, and reconnects them in another order, like FoundationDB's "swizzle-clogging". */
const swizzle = (span: Span, plan: FaultPlan, prng: Prng): Fault[] =>
  someHosts(plan.hosts + 1, prng)
    .filter((host) => host < plan.hosts)
    .map((host) => {
      const atMs = span.atMs + prng.next() * span.forMs * 0.5
      return { kind: 'partition', side: [host], atMs, forMs: prng.next() * span.forMs + 10 }
    })

export const formatFault = (fault: Fault): string => {
  const { kind, atMs, forMs, ...rest } = fault
  return `${atMs.toFixed(0)} ms: ${kind} for ${forMs.toFixed(0)} ms ${JSON.stringify(rest)}`
}
