import { lookup } from 'node:dns/promises'
import { isIP } from 'node:net'
import type { NodeId } from '../../core/log/node-id.js'
import { parseAddress } from '../../runtime/address.js'
import type { BackendOptions } from '../backend.js'
import type { PeerOptions } from './limits.js'

/** Resolves a host name to all its IP addresses. */
export type Resolve = (host: string) => Promise<readonly string[]>

export const resolveHost: Resolve = async (host) => {
  const found = await lookup(host, { all: true })
  return [...new Set(found.map(({ address }) => address))]
}

/** True if the host of this address is a name, which may stand for several nodes. */
export const isNamed = (address: string): boolean => isIP(parseAddress(address)?.host ?? '') === 0

/** Result of one attempt to reach an address. */
export type Outcome =
  /** The peer answers there. It is linked now or was before. */
  | { readonly type: 'found'; readonly peer: NodeId; readonly own: boolean }
  | { readonly type: 'self' }
  /** The connection was refused: no process listens there. */
  | { readonly type: 'nobody' }
  /** Something answers but rejects this node. */
  | { readonly type: 'refused'; readonly reason: string }
  | { readonly type: 'failed' }

interface Target {
  readonly address: string
  readonly seed: boolean
  /** One of the IP addresses of the name in `address`. */
  readonly ip: string | undefined
  /** The peer that was last found there or claims this address. */
  peer: NodeId | undefined
  /** True if the peer gives this address as its own. Other addresses may lead to it, too. */
  own: boolean
  /** Attempts since the last link. */
  attempts: number
  dialling: boolean
  /** True after the first attempt has ended. */
  isTried: boolean
  refusal: string | undefined
  timer: NodeJS.Timeout | undefined
}

const observerOnly = 'it is an observer: --join needs the address of a member'

interface DialerDependencies extends Pick<BackendOptions, 'step' | 'self'> {
  readonly options: PeerOptions
  readonly random: () => number
  linked(peer: NodeId): boolean
  /** True if this node is a member, and the peer a linked observer. */
  cannotJoin(peer: NodeId): boolean
  /** Returns how long this peer is still blocked. */
  blockedMs(peer: NodeId): number
  connect(address: string, ip?: string): Promise<Outcome>
  readonly resolve: Resolve
}

/**
 * Decides when to dial each address: at once if it is new, and twice quickly after a lost link.
 * Further attempts become rarer but never end. An address is not dialled while its peer is linked.
 */
export class Dialer {
  readonly #dependencies: DialerDependencies
  readonly #targets = new Map<string, Target>()
  #closed = false
  /** True if an address led to this node itself. */
  #hasFoundSelf = false
  /** The refusals that were last reported. */
  #reported = JSON.stringify([[], false])
  /** Names in `--join` that were not looked up yet. */
  readonly #unresolved = new Set<string>()
  #resolveTimer: NodeJS.Timeout | undefined

  constructor(dependencies: DialerDependencies) {
    this.#dependencies = dependencies
  }

  get all(): readonly { readonly address: string; readonly peer: NodeId | undefined; readonly attempts: number }[] {
    return [...this.#targets.values()].map(({ address, peer, attempts }) => ({ address, peer, attempts }))
  }

  /** True if this node was told to dial this peer. */
  isSeed(peer: NodeId, address: string): boolean {
    return [...this.#targets.values()].some(
      (target) => target.seed && (target.peer === peer || target.address === address),
    )
  }

  /** Names are looked up at regular intervals, because one name may stand for all nodes of a cluster. */
  seeds(addresses: readonly string[]): void {
    const names = addresses.filter(isNamed)
    const lookUpAll = (): void => {
      for (const name of names) void this.#lookUp(name)
    }
    for (const name of names) this.#unresolved.add(name)
    const explore = (): void => {
      lookUpAll()
      this.#dialShared()
    }
    if (addresses.length > 0) this.#resolveTimer ??= setInterval(explore, this.#dependencies.options.resolveMs)
    lookUpAll()
    for (const address of addresses) if (!isNamed(address)) this.#add(address, true)
    this.#report()
  }

  /** An address that is not a member's own may lead to others, too. Else groups could stay separate clusters. */
  #dialShared(): void {
    const { self, connect, linked } = this.#dependencies
    if (self.observes) return
    for (const { seed, own, peer, address, ip } of this.#targets.values())
      if (seed && !own && peer && linked(peer)) void connect(address, ip)
  }

  /** Dials every IP address of a name. Addresses that the name lost are dropped, unless a node was found there. */
  async #lookUp(address: string): Promise<void> {
    const ips = await this.#dependencies.resolve(parseAddress(address)?.host ?? '').catch((): string[] => [])
    this.#unresolved.delete(address)
    for (const target of this.#targets.values())
      if (target.address === address && target.ip && !ips.includes(target.ip) && !target.peer) this.#remove(target)
    for (const ip of ips) this.#add(address, true, ip)
    if (!this.#closed) this.#report()
  }

  /** Records the address that a peer claims. If two peers claim it, the younger one is there; ids sort by age. */
  learn(peer: NodeId, address: string): void {
    const target = this.#targets.get(address) ?? this.#add(address, false)
    if (!target || (target.peer !== undefined && target.peer > peer)) return
    this.#assign(target, peer, true)
    if (!target.dialling && !target.timer) this.#schedule(target, 0)
  }

  /** Stops dialling a dead peer. Addresses from `--join` stay, because another node may start there. */
  forget(peer: NodeId): void {
    for (const target of this.#targets.values()) {
      if (target.peer !== peer) continue
      if (target.seed) target.peer = undefined
      else this.#remove(target)
    }
  }

  linked(peer: NodeId): void {
    for (const target of this.#targetsOf(peer)) {
      target.attempts = 0
      target.isTried = true
      target.refusal = undefined
      this.#cancel(target)
    }
    this.#report()
  }

  unlinked(peer: NodeId): void {
    for (const target of this.#targetsOf(peer)) if (!target.dialling) this.#retry(target)
  }

  /** Dials a second link to a peer whose link is silent or outdated. */
  again(peer: NodeId): void {
    for (const target of this.#targetsOf(peer)) if (!target.dialling) void this.#dialBeside(target, peer)
  }

  /** A new link replaces the old one by itself. If no process listens any more, the peer is dead. */
  async #dialBeside({ address, ip, own }: Target, peer: NodeId): Promise<void> {
    const outcome = await this.#dependencies.connect(address, ip)
    if (outcome.type === 'nobody' && own && !this.#closed) this.#dependencies.step({ type: 'refused', peer })
  }

  close(): void {
    this.#closed = true
    clearInterval(this.#resolveTimer)
    for (const target of this.#targets.values()) this.#cancel(target)
    this.#targets.clear()
  }

  #targetsOf(peer: NodeId): Target[] {
    return [...this.#targets.values()].filter((target) => target.peer === peer)
  }

  #add(address: string, seed: boolean, ip?: string): Target | undefined {
    const key = keyOf(address, ip)
    const full = this.#targets.size >= this.#dependencies.options.addressesMax
    if (this.#closed || full || this.#targets.has(key) || !canDial(address)) return undefined
    const initial = { own: false, attempts: 0, dialling: false, isTried: false, refusal: undefined, timer: undefined }
    const target: Target = { address, seed, ip, peer: undefined, ...initial }
    this.#targets.set(key, target)
    this.#report()
    this.#schedule(target, 0)
    return target
  }

  #remove(target: Target): void {
    this.#cancel(target)
    this.#targets.delete(keyOf(target.address, target.ip))
    this.#report()
  }

  #report(): void {
    const targets = [...this.#targets.values()]
    const seeds = targets.filter(({ seed }) => seed)
    // Observers beside members are harmless: one DNS name may stand for all nodes.
    const hasNoMember =
      !this.#hasFoundSelf && seeds.every(({ peer, isTried }) => (peer ? this.#dependencies.cannotJoin(peer) : isTried))
    const refusals = targets.flatMap(({ address, seed, peer, refusal }) => {
      const reason = seed && peer && hasNoMember ? observerOnly : refusal
      return reason ? [{ address, reason }] : []
    })
    // Only addresses from `--join` decide whether a cluster exists. Others were learnt from its nodes.
    const isUndecided = this.#unresolved.size > 0 || seeds.some(({ isTried }) => !isTried)
    const report = JSON.stringify([refusals, isUndecided])
    if (report === this.#reported) return
    this.#reported = report
    this.#dependencies.step({ type: 'dialled', refusals, isUndecided })
  }

  #cancel(target: Target): void {
    clearTimeout(target.timer)
    target.timer = undefined
  }

  #assign(target: Target, peer: NodeId, own: boolean): void {
    if (target.peer !== peer) target.attempts = 0
    target.peer = peer
    target.own = own
  }

  #schedule(target: Target, ms: number): void {
    this.#cancel(target)
    target.timer = setTimeout(() => {
      target.timer = undefined
      void this.#dial(target)
    }, ms)
  }

  #retry(target: Target): void {
    this.#schedule(target, delayMs(target.attempts, this.#dependencies.options, this.#dependencies.random()))
  }

  async #dial(target: Target): Promise<void> {
    const { peer } = target
    if (peer !== undefined && this.#dependencies.linked(peer)) return
    const blockedMs = peer === undefined ? 0 : this.#dependencies.blockedMs(peer)
    if (blockedMs > 0) {
      this.#schedule(target, blockedMs)
      return
    }
    target.dialling = true
    target.attempts++
    const outcome = await this.#dependencies.connect(target.address, target.ip)
    target.dialling = false
    if (this.#targets.get(keyOf(target.address, target.ip)) === target) this.#handleOutcome(target, outcome)
  }

  #handleOutcome(target: Target, outcome: Outcome): void {
    target.isTried = true
    target.refusal = outcome.type === 'refused' ? outcome.reason : undefined
    this.#hasFoundSelf ||= outcome.type === 'self'
    // An address of `--join` stays: behind a virtual address, another node may answer the next time.
    if (outcome.type === 'self' && !target.seed) {
      this.#remove(target)
      return
    }
    if (outcome.type === 'found') this.#assign(target, outcome.peer, outcome.own && !target.ip)
    this.#report()
    const { peer } = target
    if (peer !== undefined && this.#dependencies.linked(peer)) {
      target.attempts = 0
      return
    }
    this.#retry(target)
    if (outcome.type === 'nobody' && peer !== undefined && target.own)
      this.#dependencies.step({ type: 'refused', peer })
  }
}

const keyOf = (address: string, ip: string | undefined): string => (ip ? `${address} ${ip}` : address)

/** Checks an address that another node claims, which may be any text. */
const canDial = (address: string): boolean => parseAddress(address) !== undefined && URL.canParse(`ws://${address}/`)

/**
 * Returns the delay before the next attempt, by the number of attempts since the last link.
 * It is partly random, so that nodes do not dial at the same moment.
 */
export const delayMs = (attempts: number, options: PeerOptions, chance: number): number => {
  if (attempts === 0) return options.redialMs * chance
  if (attempts === 1) return options.redialAgainMs * (0.75 + chance / 2)
  const full = Math.min(options.dialMaxMs, options.dialMinMs * 2 ** Math.min(attempts - 2, 30))
  return full * (0.5 + chance / 2)
}
