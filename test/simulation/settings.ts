// The profiles, and the random settings of a run. A profile, such as `crashes`, says from which ranges a seed draws the
// size of the cluster, the options of the core, the load and the faults.

import { computeMajority } from '../../src/core/cluster/quorum.js'
import type { CoreOptions } from '../../src/core/options.js'
import { Prng } from '../../src/tools/verify/prng.js'
import { logUniform } from '../support/log-uniform.js'
import { longLivedRules } from './clients/long-lived.js'
import {
  type Fault,
  type FaultKind,
  faultKinds,
  planCrashLoop,
  planFaults,
  planRepeatedPauses,
  planResizes,
  planWeakHost,
} from './world/faults.js'

/** Delays and faults of the network. */
export interface Conditions {
  /** The minimum one-way latency. */
  readonly baseMs: number
  /** The mean of the random delay that is added to each frame. */
  readonly jitterMs: number
  /** The ends of a connection close it after about this much silence. */
  readonly pingTimeoutMs: number
  /** The probabilities that a frame is dropped, duplicated or reordered. Real nodes use TCP, where all three are 0. */
  readonly drop: number
  readonly duplicate: number
  readonly reorder: number
}

/** What the clients do. */
export interface Load {
  readonly channels: number
  readonly publishers: number
  readonly subscribers: number
  readonly publishEveryMs: number
  /** The fraction of responses that are lost between node and client. */
  readonly responseLossRate: number
  /** Number of idempotency keys that publishers reuse. With 0 each message has its own. */
  readonly keys: number
  /** True if publishers reuse keys for other content, and race for each new key. */
  readonly hasConflicts?: boolean
  /** True if some publishes require two replicas. */
  readonly twoReplicas: boolean
  /** True if some publishes have several messages. */
  readonly batches: boolean
  /** The most bytes by which a message is padded. */
  readonly maxPadding: number
  /** Subscribers use patterns, and further clients use the other features. See `Features`. */
  readonly hasFeatures?: true
  /** Further clients publish ephemeral messages, also on the channels of the others. See `Ephemeral`. */
  readonly hasEphemeral?: true
  /** One publisher floods the nodes with messages and channels. See `Crowding`. */
  readonly hasCrowding?: true
  /** Publishers number their messages, as the libraries do. */
  readonly hasProducers?: true
  /** Each publisher is one of two users. */
  readonly hasUsers?: true
  /** Further clients join and leave a presence room. See `Presence`. */
  readonly hasPresence?: true
  /** Further clients write and read last values. See `LastValue`. */
  readonly hasLastValues?: true
  /** Members save their last values, and restore them. See `StateFiles`. */
  readonly hasStateFiles?: true
  /** Further clients resume by the positions of Centrifugo's protocol. See `CentrifugoClient`. */
  readonly hasCentrifugo?: true
  /** Further clients use channels with this age. See `LongLived`. */
  readonly ageSeconds?: number
}

/** All parameters of a run. They follow from the seed and the profile. */
export interface Settings {
  readonly seed: number
  readonly profile: string
  /** The number of members. */
  readonly hosts: number
  /** The number of observers. */
  readonly observers: number
  /** The number of further members, which run only while a `resize` fault lasts. They are counted in `hosts`. */
  readonly spareHosts: number
  /**
   * True if all nodes join by one DNS name, which resolves to some of the hosts at a time. Only then do nodes learn
   * that they are refused.
   */
  readonly isNamed: boolean
  readonly core: Partial<CoreOptions>
  /** Every second host retains messages and keys this many times as long, as during a rolling change of that option. */
  readonly longerRetention: number
  readonly conditions: Conditions
  /** At the start, each wall clock is off by up to `skewMs` in either direction, and all are ahead by `aheadMs`. */
  readonly skewMs: number
  readonly aheadMs: number
  /** True if a host may restart with a wall clock that is behind its previous start. */
  readonly clockBack: boolean
  readonly load: Load
  /** When all faults end. */
  readonly healMs: number
  /** The most members that stay down if they are down at `healMs`. */
  readonly abandon: number
  readonly faults: readonly Fault[]
  /** The index of the one host that has faults, if all others are healthy. See `WeakHostChecker`. */
  readonly weakHost: number | undefined
}

/** How a profile draws the settings of a run. `drawSettings` has the default for each optional field. */
interface Profile {
  readonly kinds: (prng: Prng) => readonly FaultKind[]
  readonly hosts: (prng: Prng) => number
  readonly observers?: (prng: Prng) => number
  readonly core?: (prng: Prng) => Partial<CoreOptions>
  readonly conditions?: (prng: Prng) => Partial<Conditions>
  readonly load?: (prng: Prng) => Partial<Load>
  /** The mean time from one fault to the next. */
  readonly everyMs?: (prng: Prng) => number
  /** The longest duration of a fault. */
  readonly longestMs?: (prng: Prng) => number
  /** The length of the period with faults. */
  readonly faultyMs?: (prng: Prng) => number
  /** Planned faults, in addition to the random ones of `kinds`. */
  readonly faults?: (hosts: number, prng: Prng) => readonly Fault[]
  readonly longerRetention?: (prng: Prng) => number
  readonly maxJumpMs?: number
  readonly spareHosts?: (prng: Prng) => number
  /** How far wall clocks are off at the start. By default, that is up to a minute. */
  readonly skewMs?: (prng: Prng) => number
  readonly aheadMs?: (prng: Prng) => number
  readonly clockBack?: true
  readonly isNamed?: true
  readonly hasWeakHost?: true
}

const usualHosts = (prng: Prng): number => prng.pick([1, 2, 2, 3, 3, 3, 3, 4, 4, 5, 5, 7])
const swarm = (prng: Prng): readonly FaultKind[] => faultKinds.filter(() => prng.chance(0.4))
const lossy = (prng: Prng): Partial<Conditions> => ({
  drop: prng.chance(0.7) ? logUniform(prng, 0.002, 0.1) : 0,
  duplicate: prng.chance(0.5) ? logUniform(prng, 0.002, 0.1) : 0,
  reorder: prng.chance(0.7) ? logUniform(prng, 0.005, 0.2) : 0,
})
const tinyRings = (prng: Prng): Partial<CoreOptions> => ({ retentionCount: prng.integer(3, 30) })
const shortRetention = (prng: Prng): Partial<CoreOptions> => ({ retentionMs: logUniform(prng, 300, 3000) })
const smallLimits = (prng: Prng): Partial<CoreOptions> => ({
  ...(prng.chance(0.5) ? { retentionBytes: prng.integer(2000, 20_000) } : {}),
  ...(prng.chance(0.4) ? { maxUnacknowledgedBytes: prng.integer(1500, 6000) } : {}),
  ...(prng.chance(0.4) ? { maxPeerBatchBytes: prng.integer(300, 3000) } : {}),
  ...(prng.chance(0.4) ? { maxDeliveryBytes: prng.integer(100, 2000) } : {}),
  ...(prng.chance(0.3) ? { maxQueue: prng.integer(1, 8) } : {}),
})
const smallStaging = (prng: Prng): Partial<CoreOptions> => ({
  retentionBytes: prng.integer(4000, 20_000),
  stagingAllowanceBytes: 0,
})

const hourMs = 3_600_000
const usualSkew = (prng: Prng): number => (prng.chance(0.5) ? logUniform(prng, 1, 60_000) : 0)

const lightLoad = (prng: Prng): Partial<Load> => ({
  publishers: 2,
  subscribers: 2,
  publishEveryMs: logUniform(prng, 60, 400),
})

/** Faults that are rare and long, so that they seldom overlap. */
const seldom: Partial<Profile> = {
  everyMs: (prng) => prng.between(4000, 12_000),
  longestMs: () => 12_000,
  faultyMs: (prng) => prng.between(10_000, 40_000),
  load: lightLoad,
}

/** Members with observers, which follow the members or each other. */
const withObservers: Profile = {
  kinds: swarm,
  hosts: (prng) => prng.pick([1, 2, 3, 3, 3]),
  observers: (prng) => prng.pick([1, 2, 2, 4]),
  // Clocks differ little, because an observer that learns of a new member late can distinguish it from a long-dead one
  // only by its start time.
  skewMs: (prng) => (prng.chance(0.5) ? logUniform(prng, 1, 10_000) : 0),
  faultyMs: (prng) => prng.between(3000, 10_000),
  core: (prng) => ({
    maxObserverLagMs: prng.pick([1500, 4000]),
    ...(prng.chance(0.4) ? tinyRings(prng) : {}),
    ...(prng.chance(0.2) ? shortRetention(prng) : {}),
    ...(prng.chance(0.4) ? { maxPeerBatchBytes: prng.integer(300, 3000) } : {}),
  }),
  load: (prng) => ({ subscribers: 4, publishers: 2, publishEveryMs: logUniform(prng, 30, 200) }),
}

const withCentrifugo: Profile = {
  ...withObservers,
  hosts: (prng) => prng.pick([2, 3, 3, 5]),
  observers: (prng) => prng.pick([0, 0, 1]),
  core: (prng) => ({
    ...(prng.chance(0.2) ? tinyRings(prng) : {}),
    ...(prng.chance(0.2) ? shortRetention(prng) : {}),
  }),
  load: (prng) => ({ subscribers: 0, publishers: 2, publishEveryMs: logUniform(prng, 10, 400), hasCentrifugo: true }),
}

const withOccupancy: Profile = {
  ...withObservers,
  observers: (prng) => prng.pick([0, 1]),
  core: () => ({ maxObserverLagMs: 4000, trackUsers: true, presenceTimeoutMs: 8000, presenceGraceMs: 2000 }),
  load: () => ({ subscribers: 2, publishers: 1, publishEveryMs: 600 }),
}

const withFeatures: Profile = {
  ...withObservers,
  // The age of a message does not grow while its machine is suspended.
  kinds: (prng) => swarm(prng).filter((kind) => kind !== 'suspend'),
  observers: (prng) => prng.pick([0, 1, 2]),
  core: (prng) => ({
    ...withObservers.core?.(prng),
    channelRetention: prng.chance(0.5) ? ['state.*=newest', 'b.*=2'] : [],
    maxPatternChannels: prng.pick([0, 2, 256]),
    maxStepWork: prng.pick([1, 15, 10_000]),
  }),
  load: (prng) => ({ ...lightLoad(prng), hasFeatures: true }),
}

/** Ephemeral messages among the others, at members and observers. */
const withEphemeral: Profile = {
  ...withObservers,
  observers: (prng) => prng.pick([0, 1, 2, 4]),
  load: (prng) => ({ ...lightLoad(prng), hasEphemeral: true }),
}

/** Dead origins are forgotten within seconds, so values are carried over while further faults happen. */
const withLastValues: Profile = {
  ...withObservers,
  kinds: (prng) => [
    'crash',
    'leave',
    ...(['partition', 'pause', 'cut', 'swizzle'] as const).filter(() => prng.chance(0.6)),
  ],
  hosts: (prng) => prng.pick([2, 3, 3, 4]),
  observers: (prng) => prng.pick([0, 1, 2]),
  everyMs: (prng) => prng.between(1500, 5000),
  faultyMs: (prng) => prng.between(25_000, 50_000),
  core: (prng) => ({
    retentionMs: logUniform(prng, 500, 2000),
    maxObserverLagMs: 1500,
    maxPeerBatchBytes: prng.pick([200, 2 ** 18]),
    channelRetention: ['v.*=newest:30d'],
    maxPatternChannels: prng.pick([0, 256]),
    maxStepWork: prng.pick([15, 10_000]),
  }),
  load: () => ({ publishers: 1, subscribers: 1, publishEveryMs: 400, hasLastValues: true }),
}

/** All nodes stop repeatedly, and their clocks may go back meanwhile. */
const withStateFiles: Profile = {
  ...withLastValues,
  kinds: (prng) => [
    'blackout',
    'crash',
    'leave',
    ...(['partition', 'pause', 'jump'] as const).filter(() => prng.chance(0.5)),
  ],
  hosts: (prng) => prng.pick([1, 2, 3, 3]),
  observers: () => 0,
  clockBack: true,
  faultyMs: (prng) => prng.between(15_000, 30_000),
  longestMs: () => 4000,
  load: () => ({ publishers: 0, subscribers: 0, hasLastValues: true, hasStateFiles: true }),
}

/** Dead origins are retired within seconds. With a short age they are also forgotten while further faults happen. */
const withAge = (ageSeconds: number): Profile => ({
  ...withLastValues,
  core: (prng) => ({
    ...withLastValues.core?.(prng),
    channelRetention: ['v.*=newest:30d', ...longLivedRules(ageSeconds)],
  }),
  load: () => ({ publishers: 1, subscribers: 2, publishEveryMs: 400, hasLastValues: true, ageSeconds }),
})

const withPresence: Profile = {
  kinds: () => ['crash', 'leave', 'pause'],
  hosts: () => 3,
  observers: (prng) => prng.pick([0, 0, 1]),
  everyMs: (prng) => prng.between(4000, 15_000),
  longestMs: (prng) => prng.pick([2000, 8000, 30_000]),
  faultyMs: (prng) => prng.between(5000, 30_000),
  core: (prng) => ({
    bootstrapMs: 2000,
    heartbeatMs: 250,
    suspectTimeoutMs: prng.pick([2000, 3000]),
    presenceTimeoutMs: 24_000,
    ...(prng.chance(0.3) && { retentionBytes: 2000 }),
  }),
  load: () => ({ publishers: 1, subscribers: 1, publishEveryMs: 600, maxPadding: 1000, hasPresence: true }),
}

/** Publishers send 20 to 300 kB a second, so some weak hosts keep up with them and others never do. */
const heavyLoad = (prng: Prng): Partial<Load> => ({
  publishers: 3,
  subscribers: 2,
  publishEveryMs: logUniform(prng, 40, 200),
  maxPadding: 3000,
})

const withWeakHost: Profile = {
  kinds: () => [],
  hosts: (prng) => prng.pick([3, 3, 4]),
  hasWeakHost: true,
  core: (prng) => ({ suspectTimeoutMs: prng.pick([2000, 3000]), proposeMs: 1000, publishTimeoutMs: 10_000 }),
  faultyMs: (prng) => prng.between(12_000, 25_000),
  load: heavyLoad,
}

/** The profiles by name. In `swarm`, each seed enables a random subset of the kinds of faults ("swarm testing"). */
export const profiles: { readonly [name: string]: Profile } = {
  swarm: {
    kinds: swarm,
    hosts: usualHosts,
    core: (prng) => ({
      ...(prng.chance(0.3) ? tinyRings(prng) : {}),
      ...(prng.chance(0.15) ? shortRetention(prng) : {}),
      ...(prng.chance(0.2) ? smallLimits(prng) : {}),
    }),
    conditions: (prng) => (prng.chance(0.25) ? lossy(prng) : {}),
  },
  calm: { kinds: () => [], hosts: usualHosts },
  crashes: { kinds: () => ['crash', 'twice'], hosts: (prng) => prng.integer(2, 5) },
  cuts: { kinds: () => ['cut', 'partition', 'swizzle', 'reset', 'pause'], hosts: (prng) => prng.integer(2, 5) },
  /** One link after the other is cut for long, and all nodes stay reachable. */
  cables: {
    kinds: () => ['cut'],
    hosts: (prng) => prng.integer(3, 5),
    core: (prng) => ({ suspectTimeoutMs: prng.pick([2000, 3000]) }),
    ...seldom,
  },
  /** Nodes start and find each other by a name, while some of them refuse others. */
  names: {
    kinds: () => ['refuse', 'crash', 'leave', 'partition'],
    hosts: (prng) => prng.integer(2, 5),
    isNamed: true,
  },
  /** Machines are suspended or migrated, for longer than messages are retained. */
  suspend: { kinds: () => ['suspend', 'crash'], hosts: (prng) => prng.integer(2, 4), core: shortRetention, ...seldom },
  /** There are few dedup keys, and they are reused around the time at which they expire. */
  keys: {
    kinds: () => ['crash', 'partition', 'leave'],
    hosts: (prng) => prng.integer(1, 3),
    core: (prng) => ({ retentionMs: prng.integer(3000, 8000), publishTimeoutMs: 1500 }),
    longerRetention: (prng) => prng.pick([1, 1, 3]),
    ...seldom,
    load: (prng) => ({ ...lightLoad(prng), keys: prng.integer(1, 12) }),
  },
  /** Batches whose keys conflict with each other, with stored messages, and with concurrent batches. */
  conflicts: {
    kinds: () => ['crash', 'partition', 'leave'],
    hosts: (prng) => prng.integer(2, 3),
    faultyMs: () => 2000,
    load: () => ({ subscribers: 2, publishEveryMs: 5, publishers: 4, batches: true, hasConflicts: true }),
  },
  /** A node restarts more often than a cursor can name. */
  lives: {
    kinds: () => [],
    faults: (hosts, prng) => planCrashLoop(hosts, 70, prng),
    hosts: (prng) => prng.integer(2, 4),
    core: (prng) => ({
      bootstrapMs: 300,
      suspectTimeoutMs: 600,
      heartbeatMs: 100,
      ...(prng.chance(0.7) ? { maxCursorOrigins: prng.integer(30, 120) } : {}),
    }),
    faultyMs: () => 100_000,
    load: (prng) => ({ ...lightLoad(prng), publishers: 4, publishEveryMs: 100 }),
  },
  /** Nodes crash while they send many records together. */
  batches: {
    kinds: () => ['crash'],
    hosts: (prng) => prng.integer(2, 4),
    core: (prng) => ({ maxPeerBatchBytes: prng.integer(300, 3000) }),
    load: () => ({ batches: true, maxPadding: 1000 }),
  },
  blackout: { kinds: () => ['blackout', 'crash'], hosts: (prng) => prng.integer(1, 3), everyMs: () => 2500 },
  messages: { kinds: swarm, hosts: (prng) => prng.integer(2, 5), conditions: lossy },
  clocks: { kinds: () => ['jump', 'crash', 'twice', 'pause', 'cut'], hosts: (prng) => prng.integer(2, 4) },
  clocksback: { kinds: () => ['jump', 'crash', 'leave'], hosts: (prng) => prng.integer(2, 3), clockBack: true },
  /** Clocks are hours off, as with an empty battery or local time in the hardware clock, until NTP corrects them. */
  hours: {
    kinds: () => ['jump', 'ntp', 'crash', 'leave'],
    hosts: (prng) => prng.integer(2, 4),
    maxJumpMs: 6 * hourMs,
    skewMs: (prng) => (prng.chance(0.5) ? logUniform(prng, 60_000, 6 * hourMs) : 0),
    aheadMs: (prng) => (prng.chance(0.5) ? 2 * hourMs : 0),
    clockBack: true,
    everyMs: (prng) => prng.between(1500, 5000),
    faultyMs: (prng) => prng.between(10_000, 30_000),
    load: lightLoad,
  },
  tiny: {
    kinds: swarm,
    hosts: (prng) => prng.integer(2, 5),
    core: (prng) => ({ ...tinyRings(prng), ...smallLimits(prng) }),
  },
  retention: {
    kinds: swarm,
    hosts: (prng) => prng.integer(2, 4),
    core: shortRetention,
    faultyMs: (prng) => prng.between(15_000, 40_000),
    load: (prng) => ({ publishEveryMs: logUniform(prng, 60, 400) }),
  },
  observers: withObservers,
  manyobservers: { ...withObservers, hosts: () => 3, observers: (prng) => prng.integer(5, 20) },
  /** No member crashes, so the cluster never changes its history. */
  partitions: {
    ...withObservers,
    kinds: () => ['cut', 'partition', 'swizzle', 'reset', 'pause'],
    hosts: (prng) => prng.pick([2, 3, 3, 3, 4, 5]),
    observers: (prng) => prng.pick([0, 0, 1, 2]),
    faultyMs: (prng) => prng.between(5000, 20_000),
  },
  /** Members restart while others are partitioned. A restarted member must not complete a majority. */
  restarts: {
    ...withObservers,
    kinds: () => ['amnesia', 'crash', 'leave', 'amnesia', 'partition', 'cut', 'swizzle', 'pause'],
    hosts: (prng) => prng.pick([2, 3, 3, 3, 3, 4, 5]),
    observers: (prng) => prng.pick([0, 0, 0, 1]),
    everyMs: (prng) => logUniform(prng, 1000, 4000),
    longestMs: () => 12_000,
    faultyMs: (prng) => prng.between(10_000, 25_000),
    load: lightLoad,
  },
  /** A majority restarts and founds a second cluster, while the other members and the observers keep the first. */
  histories: {
    ...withObservers,
    kinds: () => ['refound', 'refound', 'crash', 'partition', 'pause'],
    hosts: (prng) => prng.pick([3, 3, 3, 4, 5]),
    observers: (prng) => prng.pick([0, 1, 2]),
    everyMs: (prng) => logUniform(prng, 2000, 8000),
    longestMs: () => 12_000,
    faultyMs: (prng) => prng.between(10_000, 25_000),
    load: (prng) => ({ ...lightLoad(prng), subscribers: 4 }),
  },
  /** Machines fail for good, and others with new names take their places. A majority may be gone. */
  replacements: {
    ...withObservers,
    kinds: () => ['replace', 'replace', 'replace', 'crash', 'partition', 'leave'],
    hosts: (prng) => prng.pick([2, 3, 3, 3, 4, 5]),
    observers: (prng) => prng.pick([0, 0, 1]),
    everyMs: (prng) => logUniform(prng, 1000, 6000),
    faultyMs: (prng) => prng.between(10_000, 25_000),
    load: lightLoad,
  },
  /** The cluster grows and shrinks, and its nodes reload their minimum one after the other. */
  resizes: {
    kinds: swarm,
    hosts: (prng) => prng.pick([2, 3, 3]),
    spareHosts: (prng) => prng.pick([1, 2, 2, 4]),
    everyMs: (prng) => logUniform(prng, 1000, 8000),
    faultyMs: (prng) => prng.between(15_000, 30_000),
    load: lightLoad,
  },
  producers: {
    ...withObservers,
    kinds: () => ['pause', 'pause', 'partition', 'partition', 'cut', 'crash', 'leave', 'swizzle'],
    hosts: (prng) => prng.pick([2, 3, 3, 3, 4]),
    observers: (prng) => prng.pick([0, 0, 1]),
    load: (prng) => ({ ...lightLoad(prng), publishers: 3, batches: true, hasProducers: true }),
  },
  /** Publishers share two users, whose windows hold only a few messages. */
  windows: {
    ...withObservers,
    hosts: (prng) => prng.pick([1, 3, 3, 4]),
    observers: () => 0,
    core: (prng) => ({ minPublishWindow: prng.integer(1, 4) }),
    load: (prng) => ({
      subscribers: 2,
      publishers: 6,
      publishEveryMs: logUniform(prng, 20, 100),
      batches: true,
      hasUsers: true,
      ...(prng.chance(0.5) && { hasProducers: true }),
    }),
  },
  features: withFeatures,
  ephemeral: withEphemeral,
  lasting: withLastValues,
  /** Partitions outlast `--dead-node-timeout`, so the majority carries the values of origins that are still running. */
  lastingsplits: {
    ...withLastValues,
    kinds: () => ['partition', 'partition', 'pause', 'crash', 'leave'],
    longestMs: () => 30_000,
    core: (prng) => ({
      ...withLastValues.core?.(prng),
      deadNodeTimeoutMs: 2000,
      retentionMs: 400,
      suspectTimeoutMs: 600,
    }),
    load: () => ({ publishers: 1, subscribers: 0, publishEveryMs: 400, hasLastValues: true }),
  },
  lastinghistories: { ...withLastValues, kinds: () => ['refound', 'crash', 'partition'], hosts: () => 3 },
  statefiles: withStateFiles,
  ages: withAge(3600),
  agesshort: withAge(15),
  agesrestarts: { ...withAge(3600), kinds: () => ['leave'], hosts: () => 3 },
  crowded: {
    ...withObservers,
    observers: (prng) => prng.pick([0, 1]),
    core: (prng) => ({
      maxObserverLagMs: 4000,
      retentionBytes: prng.integer(30_000, 90_000),
      maxChannels: prng.integer(80, 200),
      maxStepWork: prng.pick([3, 30, 10_000]),
    }),
    load: () => ({ publishers: 1, subscribers: 0, publishEveryMs: 1000, maxPadding: 0, hasCrowding: true }),
  },
  /** Nodes are full when a partition ends, so they evict messages that they are still copying. */
  staging: {
    ...withObservers,
    kinds: (prng) => ['partition', 'partition', ...swarm(prng)],
    hosts: (prng) => prng.integer(2, 4),
    observers: (prng) => prng.pick([0, 1, 2]),
    longestMs: () => 9000,
    core: (prng) => ({ maxObserverLagMs: 4000, ...smallStaging(prng) }),
  },
  staginglasting: { ...withLastValues, core: (prng) => ({ ...withLastValues.core?.(prng), ...smallStaging(prng) }) },
  centrifugo: withCentrifugo,
  centrifugocalm: { ...withCentrifugo, kinds: () => [] },
  centrifugosplits: { ...withCentrifugo, kinds: () => ['partition', 'crash'] },
  centrifugoquiet: {
    ...withCentrifugo,
    core: (prng) => ({ retentionMs: logUniform(prng, 100, 400), ...(prng.chance(0.3) ? smallLimits(prng) : {}) }),
    load: (prng) => ({ ...withCentrifugo.load?.(prng), channels: 12, publishEveryMs: logUniform(prng, 200, 1000) }),
  },
  occupancy: withOccupancy,
  presence: withPresence,
  presencesplits: { ...withPresence, kinds: () => ['partition', 'crash'] },
  /** Repeated short pauses, together with partitions and long pauses. Leases are short, so that a run is quick. */
  ghosts: {
    ...withPresence,
    kinds: (prng) => prng.pick([['pause'], ['partition'], ['pause', 'partition', 'crash', 'leave']] as const),
    faults: (hosts, prng) => planRepeatedPauses(hosts, 45_000, prng),
    hosts: (prng) => prng.pick([1, 2, 3, 3]),
    observers: (prng) => prng.pick([0, 1]),
    everyMs: (prng) => prng.between(12_000, 40_000),
    longestMs: (prng) => prng.pick([8000, 40_000]),
    faultyMs: () => 42_000,
    core: (prng) => ({ ...withPresence.core?.(prng), presenceTimeoutMs: 16_000, presenceGraceMs: 7000 }),
    load: () => ({ publishers: 1, subscribers: 0, publishEveryMs: 3000, maxPadding: 0, hasPresence: true }),
  },
  weak: withWeakHost,
  /** Transfers take long, so that all other faults happen during them. */
  weakswarm: {
    ...withObservers,
    kinds: (prng) => ['weak', 'weak', ...swarm(prng)],
    observers: (prng) => prng.pick([0, 0, 1]),
    hosts: (prng) => prng.integer(2, 4),
    longestMs: () => 12_000,
    load: (prng) => ({ ...heavyLoad(prng), hasProducers: true }),
  },
  dense: {
    kinds: (prng) => faultKinds.filter(() => prng.chance(0.6)),
    hosts: (prng) => prng.integer(2, 5),
    everyMs: (prng) => logUniform(prng, 15, 130),
    longestMs: (prng) => logUniform(prng, 200, 2000),
    faultyMs: (prng) => prng.between(3000, 8000),
  },
}

export const drawSettings = (seed: number, profileName: string): Settings => {
  const profile = profiles[profileName]
  if (!profile) throw new RangeError(`no profile ${profileName}; there are: ${Object.keys(profiles).join(', ')}`)
  const prng = new Prng(`${profileName}:${seed}`)
  const spareHosts = profile.spareHosts?.(prng.fork('spare hosts')) ?? 0
  const hosts = profile.hosts(prng.fork('hosts')) + spareHosts
  const core = { ...coreOf(profile, prng.fork('core')), quorum: computeMajority(hosts - spareHosts) }
  const settleMs = 3000
  const healMs = settleMs + (profile.faultyMs?.(prng.fork('length')) ?? logUniform(prng.fork('length'), 4000, 15_000))
  const faults = prng.fork('faults')
  const everyMs = profile.everyMs?.(faults) ?? logUniform(faults, 250, 4000)
  const longestMs = profile.longestMs?.(faults) ?? logUniform(faults, 500, 9000)
  const maxJumpMs = profile.maxJumpMs ?? 120_000
  const observers = profile.observers?.(prng.fork('observers')) ?? 0
  const plan = {
    hosts: hosts + observers,
    members: hosts,
    everyMs,
    longestMs,
    maxJumpMs,
    fromMs: faults.chance(0.3) ? 0 : settleMs,
    untilMs: healMs,
  }
  const weakHost = profile.hasWeakHost && prng.fork('weak').below(hosts)
  return {
    seed,
    weakHost,
    profile: profileName,
    hosts,
    observers,
    core,
    longerRetention: profile.longerRetention?.(prng.fork('longer')) ?? 1,
    healMs,
    spareHosts,
    isNamed: profile.isNamed === true,
    skewMs: (profile.skewMs ?? usualSkew)(prng.fork('skew')),
    aheadMs: profile.aheadMs?.(prng.fork('ahead')) ?? 0,
    clockBack: profile.clockBack === true,
    abandon: prng.fork('abandon').chance(0.3) ? prng.fork('abandon').below(hosts) : 0,
    conditions: { ...conditionsOf(prng.fork('conditions')), ...profile.conditions?.(prng.fork('lossy')) },
    load: { ...loadOf(prng.fork('load')), ...profile.load?.(prng.fork('load')) },
    faults: [
      ...(profile.faults?.(hosts, prng.fork('plan')) ?? []),
      ...(spareHosts === 0 ? [] : planResizes(healMs, prng.fork('resizes'))),
      ...(weakHost === undefined ? [] : planWeakHost(weakHost, healMs, prng.fork('weak life'))),
      ...planFaults({ kinds: profile.kinds(prng.fork('kinds')), ...plan }, prng.fork('plan')),
    ],
  }
}

const coreOf = (profile: Profile, prng: Prng): Partial<CoreOptions> => ({
  bootstrapMs: logUniform(prng, 300, 2000),
  heartbeatMs: prng.pick([100, 250, 250]),
  suspectTimeoutMs: prng.pick([600, 1000, 2000, 3000]),
  gatherMs: prng.pick([2, 10, 10, 25]),
  retransmitMs: prng.pick([50, 100, 100]),
  proposeMs: prng.pick([400, 1000, 1000]),
  publishTimeoutMs: prng.pick([1500, 4000, 10_000]),
  retentionCount: 1000,
  retentionMs: 300_000,
  ...profile.core?.(prng),
})

const conditionsOf = (prng: Prng): Conditions => ({
  baseMs: logUniform(prng, 0.1, 15),
  jitterMs: logUniform(prng, 0.05, 10),
  pingTimeoutMs: logUniform(prng, 500, 8000),
  drop: 0,
  duplicate: 0,
  reorder: 0,
})

const loadOf = (prng: Prng): Load => ({
  channels: prng.integer(1, 4),
  publishers: prng.integer(1, 4),
  subscribers: prng.integer(2, 7),
  publishEveryMs: logUniform(prng, 15, 200),
  responseLossRate: prng.chance(0.4) ? logUniform(prng, 0.005, 0.1) : 0,
  keys: 0,
  twoReplicas: prng.chance(0.15),
  batches: prng.chance(0.4),
  maxPadding: prng.pick([0, 0, 60, 3000]),
})
