// A workload for state files on simulated disks, with power failures in the middle of a save, failed writes, and files
// that are stale or missing.
//
// The check `state file`: a ready node has every write that was saved to its own file or to that of another member of
// its first view, or else a later write. This module records what was saved, and does not trust the files for that.

import type { Subscribe } from '../../../src/core/step.js'
import { StateJournal } from '../../../src/server/node/state-journal.js'
import { missing } from '../../../src/shared/missing.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { MemoryDisk } from '../../support/memory-disk.js'
import { parsePosition } from '../checkers/model.js'
import type { Views } from '../checkers/views.js'
import { Violation } from '../checkers/violation.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import type { World } from '../world/world.js'
import { Request } from './request.js'

const tenant = 'saved'
const names = Array.from({ length: 24 }, (_, i) => `v.${i}`)
/** Small enough that most saves are part of a rewrite. */
const limits = { slackBytes: 100, maxSlices: 1, idleMs: 5000 }

interface Write {
  readonly channel: string
  readonly tail: string
  readonly isDeletion: boolean
  /** The Lamport time: infinite while the outcome is unknown, and 0 after a refusal. */
  time: number
}

/** A disk, and the writes that a completed save has put on it. */
interface Volume {
  readonly disk: MemoryDisk
  saved: ReadonlySet<Write>
}

interface Member {
  readonly volume: Volume
  readonly journal: StateJournal<void>
  /** What was saved on its volume when it started. */
  readonly loaded: ReadonlySet<Write>
  /** The writes that it has loaded, acknowledged or delivered. */
  readonly held: Set<Write>
  save: { readonly operations: Generator<void, boolean>; readonly held: ReadonlySet<Write> } | undefined
  wasReady: boolean
}

const fail = ({ host }: Incarnation, what: string): never => {
  throw new Violation('state file', `at ${host.name}, ${what}`)
}

export class StateFiles {
  readonly #writes = new Map<string, Write>()
  readonly #volumes = new Map<Host, Volume>()
  /** Earlier contents of the volumes of all hosts. */
  readonly #backups: Volume[] = []
  readonly #members = new Map<Incarnation, Member>()

  constructor(
    private readonly run: { readonly world: World; readonly views: Views; readonly publishing: boolean },
    private readonly prng: Prng,
  ) {
    this.#publish()
    this.#checkRandomNode()
  }

  get #isFaulty(): boolean {
    return this.run.world.nowMs < this.run.world.settings.healMs
  }

  onStart(incarnation: Incarnation): void {
    const { prng } = this
    const { host, engine } = incarnation
    if (!engine.durable) return
    const none: Volume = { disk: new MemoryDisk(), saved: new Set() }
    const { disk, saved } = prng.chance(0.35) ? prng.pick([none, ...this.#backups]) : (this.#volumes.get(host) ?? none)
    const volume = { disk: new MemoryDisk(disk.content), saved }
    const journal = new StateJournal(engine.durable, 'simulated', volume.disk, limits)
    try {
      if (disk.content) journal.load(disk.content)
    } catch (error) {
      fail(incarnation, `the state file ${(error as Error).message}`)
    }
    const member = { volume, journal, loaded: saved, held: new Set(saved), save: undefined, wasReady: false }
    this.#volumes.set(host, volume)
    this.#members.set(incarnation, member)
    this.#saveLater(incarnation, member)
  }

  onExit(incarnation: Incarnation): void {
    const member = this.#members.get(incarnation)
    if (!member) return
    // A node that stops gracefully ends its running save, and then saves once more.
    for (let saves = member.save ? 2 : 1; incarnation.leaving && saves > 0; saves--) while (this.#operate(member));
    const { disk, saved } = member.volume
    disk.crash(() => this.prng.chance(0.5))
    this.#backups.push({ disk: new MemoryDisk(disk.content), saved })
  }

  /** Executes the next disk operation. Returns false if the save has ended instead. */
  #operate(member: Member): boolean {
    member.save ??= { operations: member.journal.save(), held: new Set(member.held) }
    const { done, value: isSaved } = member.save.operations.next()
    if (isSaved) member.volume.saved = member.save.held
    if (done) member.save = undefined
    return !done
  }

  #saveLater(incarnation: Incarnation, member: Member): void {
    const { prng } = this
    const { world } = this.run
    const delayMs = member.save || member.journal.isRewriting ? logUniform(prng, 0.1, 60) : logUniform(prng, 50, 1000)
    const operate = (): void => {
      const isBusy = this.#operate(member) && this.#isFaulty
      if (isBusy && prng.chance(0.004)) {
        world.crash(incarnation.host, { silent: true, lost: true })
        world.schedule.after(logUniform(prng, 100, 3000), () => world.start(incarnation.host))
      } else if (isBusy && prng.chance(0.01)) {
        member.volume.disk.crash(() => prng.chance(0.5))
        member.journal.reset()
        member.save = undefined
      }
      this.#saveLater(incarnation, member)
    }
    world.schedule.after(delayMs, () => world.whenRunning(incarnation, operate))
  }

  #publish(): void {
    const { prng, run } = this
    if (!run.publishing) return
    run.world.schedule.after(logUniform(prng, 20, 600), () => this.#publish())
    const channel = prng.pick(names.slice(0, prng.integer(1, names.length)))
    const tail = `"${channel}":${this.#writes.size}}`
    const write: Write = { channel, tail, isDeletion: prng.chance(0.2), time: Number.POSITIVE_INFINITY }
    this.#writes.set(tail, write)
    const messages = [{ tenant, channel, head: '', tail, ...(write.isDeletion && { ttlMs: 1 }) }]
    new Request(run.world, {
      host: prng.pick(run.world.hosts),
      waitLimitMs: 12_000,
      deadlineMs: 12_000,
      lossRate: 0,
      input: (publisher) => ({ type: 'publish', publisher, messages, minReplicas: 1 }),
      onEmitted: (incarnation, settled) => {
        if (settled.type !== 'published') return
        if (settled.outcome.ok) this.#onAcknowledged(incarnation, write, settled.outcome.ids[0])
        else if (!settled.outcome.unknown) write.time = 0
      },
      onResult: () => {},
    })
  }

  #onAcknowledged(incarnation: Incarnation, write: Write, id: string | undefined): void {
    if (!id) return
    write.time = parsePosition(id).time
    const member = this.#members.get(incarnation)
    member?.held.add(write)
    for (const older of member?.loaded ?? [])
      if (older.time >= write.time) fail(incarnation, `${write.tail} is ordered before the restored ${older.tail}`)
  }

  /** Checks a member at the very step in which it first becomes ready. */
  onStep(incarnation: Incarnation): void {
    const member = this.#members.get(incarnation)
    if (!member || member.wasReady || !incarnation.engine.ready) return
    member.wasReady = true
    const { members } = this.run.views.of(incarnation)
    const peers = [...this.#members].filter(([{ id }]) => members.includes(id))
    this.#check(incarnation, [...member.loaded, ...peers.flatMap(([, { loaded }]) => [...loaded])])
  }

  #checkRandomNode(): void {
    const { world } = this.run
    world.schedule.after(logUniform(this.prng, 20, 300), () => this.#checkRandomNode())
    const { incarnation, pausedUntilMs } = this.prng.pick(world.hosts)
    const member = incarnation && this.#members.get(incarnation)
    if (!member || pausedUntilMs > world.nowMs) return
    world.input(incarnation, { type: 'tick' })
    if (incarnation.alive && incarnation.engine.ready) this.#check(incarnation, member.held)
  }

  /** Checks that the node has these writes or later ones. */
  #check(incarnation: Incarnation, expected: Iterable<Write>): void {
    const delivered = this.#read(incarnation)
    for (const { channel, time, tail } of expected) {
      const value = delivered.find((each) => each.channel === channel)
      if (value && value.time < time) fail(incarnation, `${value.tail} has returned after ${tail}`)
      const isDeleted = (each: Write): boolean => each.isDeletion && each.channel === channel && each.time >= time
      if (!value && ![...this.#writes.values()].some(isDeleted)) fail(incarnation, `${tail} is lost`)
    }
    for (const write of delivered) if (Number.isFinite(write.time)) this.#members.get(incarnation)?.held.add(write)
  }

  #read(incarnation: Incarnation): Write[] {
    const poll: Subscribe = {
      type: 'subscribe',
      subscriber: {},
      tenant,
      channels: names,
      from: { last: 1 },
      limit: 99,
      waitMs: 0,
    }
    const [effect] = incarnation.engine.step(poll, incarnation.now(this.run.world.nowMs))
    if (effect?.type !== 'page') return fail(incarnation, `a poll receives ${effect?.type}`)
    return effect.delivery.messages.map(({ tail }) => this.#writes.get(tail) ?? missing())
  }

  /** Checks that every node of the healed cluster has the writes that any member has. */
  finish(): void {
    const { members, incarnations } = this.run.world
    const held = members.flatMap((incarnation) => [...(this.#members.get(incarnation)?.held ?? [])])
    for (const incarnation of incarnations) this.#check(incarnation, held)
  }
}
