// One run of the simulation of access. Real clients use whole nodes through the real token route, while documents are
// shared and unshared, tokens expire, the route is slow or down, clocks differ, and nodes are killed, paused or cut off.

import { createHmac } from 'node:crypto'
import { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { Clock, type Process } from '../clock.js'
import { Application, documents, users } from './application.js'
import { Cluster, hostNames, type Subject } from './cluster.js'
import { Intruder, type Site, Tab } from './tabs.js'

export interface Verdict {
  /** The first broken promise. It begins with the name of the check. */
  readonly violation: string | undefined
  readonly confirmations: number
  readonly trace: readonly string[]
}

/** How long users act and faults happen, and how long the system may then take to settle. */
const activeMs = 25_000
// A client notices a power cut only by its idle timeout of 40 s, which earlier timeouts multiply by up to 16.
const maxSettleMs = 700_000

/** How long a room may still list a removed user, in a cluster without a fault. */
const maxLeaveMs = 4000

/** Signs in the calling turn, because Web Crypto's thread pool knows no virtual time. Returns the function to undo it. */
const signSynchronously = (): (() => void) => {
  const importKey = async (_format: string, secret: Uint8Array) => ({
    secret,
    algorithm: { name: 'HMAC', hash: { name: 'SHA-256' } },
  })
  const sign = async (_algorithm: object, { secret }: { secret: Uint8Array }, data: Uint8Array) =>
    createHmac('sha256', secret).update(data).digest()
  Object.assign(crypto.subtle, { importKey, sign })
  return () => {
    for (const name of ['importKey', 'sign']) Reflect.deleteProperty(crypto.subtle, name)
  }
}

/** Causes one fault after another. The next one waits until the cluster is whole, so that a quorum keeps its memory. */
const causeFaults = async (cluster: Cluster, { clock, prng, trace }: Site, endMs: number): Promise<void> => {
  for (await clock.sleep(prng.integer(0, 8000)); clock.ms < endMs; await clock.sleep(prng.integer(0, 4000))) {
    const name = prng.pick(hostNames)
    const node = cluster.nodes.get(name)
    const ms = logUniform(prng, 200, 12_000)
    const fault = prng.pick(['kill', 'power cut', 'pause', 'partition', 'suspension', 'firewall'] as const)
    cluster.faultyHost = name
    cluster.calmSinceMs = Number.POSITIVE_INFINITY
    trace(`${fault} of ${name} for ${Math.round(ms)} ms`)
    // A suspended machine resumes before its network does.
    const outageMs = fault === 'suspension' ? ms + 3000 : ms
    if (fault === 'kill' || fault === 'power cut') node?.kill(fault === 'kill')
    if (fault === 'partition' || fault === 'suspension' || fault === 'firewall') cluster.isolate(name, outageMs)
    if (node && (fault === 'pause' || fault === 'suspension')) node.process.pausedUntilMs = clock.ms + ms
    if (fault === 'firewall') node?.refuseLinks()

    await clock.sleep(outageMs)
    if (node?.process.isKilled) cluster.start(name)
    while (!cluster.isReady) await clock.sleep(100)
    cluster.calmSinceMs = clock.ms
  }
}

const play = async (subject: Subject, clock: Clock, prng: Prng): Promise<Verdict> => {
  const lines: string[] = []
  let violation: string | undefined
  const trace = (text: string): void => void lines.push(`${Math.round(clock.ms)} ${text}`)
  const fail = (text: string): void => {
    violation ??= text
    trace(text)
  }

  const cluster = new Cluster(subject, clock, prng, prng.pick([6, 10, 600]), prng.pick([0, 0, 300]))
  for (const [i, name] of hostNames.entries()) cluster.start(name, i === 0)
  await clock.pass(1000)
  for (let i = 0; i < 100 && !cluster.isReady; i++) await clock.pass(200)
  if (!cluster.isReady) throw new Error('the cluster has not formed')

  const application = new Application(cluster, prng, trace)
  const site = { clock, application, prng, trace, fail }
  const tabs = [...users, users[0]].map((user) => new Tab(site, user))
  const intruder = new Intruder(site)
  const endMs = clock.ms + activeMs
  trace(`tokens of ${cluster.maxLifetimeSeconds} s`)

  const often = (process: Process, meanMs: number, act: () => unknown): void => {
    clock.after(prng.integer(1, 2 * meanMs), process, () => {
      if (clock.ms >= endMs) return
      act()
      often(process, meanMs, act)
    })
  }
  const anyChannel = (): string => prng.pick(documents) + prng.pick(['', ':typing'])
  const anyHost = (): string => prng.pick([cluster.faultyHost, prng.pick(hostNames)])
  const intrudeSoon = (user: string, document: string, ms: number): void =>
    void clock.after(ms, intruder.process, () => intruder.intrude(user, document, anyHost()))
  const unshare = async (user: string, document: string): Promise<void> => {
    if (prng.chance(0.6))
      clock.after(logUniform(prng, 10, 10_000), application.process, () => application.share(user, document))
    await application.unshare(user, document)
    for (const channel of [document, `${document}:typing`])
      for (const ephemeral of [true, false]) void application.post(channel, ephemeral)
    for (const ms of [0, prng.integer(0, 6000)]) intrudeSoon(user, document, ms)

    // The grace period of a lost connection would end later.
    const confirmedMs = clock.ms
    await clock.sleep(maxLeaveMs)
    const isListed = await application.isListed(user, document).catch(() => false)
    const mustHaveLeft = cluster.calmSinceMs < confirmedMs && application.isRemovedSince(user, document, confirmedMs)
    if (isListed && mustHaveLeft) fail(`listedAfterRemoval: ${user} is still in the room of ${document}`)
  }
  for (const user of users) clock.after(0, application.process, () => void application.signLongToken(user))

  for (const tab of tabs) often(tab.process, 700, () => tab.act())
  often(application.process, 200, () => application.post(anyChannel(), prng.chance(0.3)))
  often(intruder.process, 1500, () => intruder.intrude(prng.pick(users), prng.pick(documents), anyHost()))
  often(application.process, 2000, () => unshare(prng.pick(users), prng.pick(documents)))
  often(application.process, 3000, () => application.share(prng.pick(users), prng.pick(documents)))
  // A removal of a user who stays a member, as after a change of role.
  often(application.process, 5000, () => application.revoke(prng.pick(users), prng.pick(documents)))
  often(application.process, 3000, () => {
    application.route = prng.pick(['works', 'works', 'works', 'slow', 'slow', 'fails', 'hangs'] as const)
    trace(`the route ${application.route}`)
  })
  let areFaultsOver = false
  clock.after(0, clock.world, async () => {
    await causeFaults(cluster, site, endMs)
    areFaultsOver = true
  })

  const hasFailed = (): boolean => violation !== undefined
  await clock.pass(activeMs, hasFailed)
  application.route = 'works'
  await clock.pass(maxSettleMs, () => areFaultsOver || hasFailed())
  clock.after(0, application.process, () => {
    for (const name of documents) for (const channel of [name, `${name}:typing`]) void application.post(channel)
  })

  const findLack = (): string | undefined => tabs.map((tab) => tab.findLack()).find(Boolean)
  for (let ms = 0; ms < maxSettleMs && !hasFailed() && (ms < 3000 || findLack()); ms += 1000)
    await clock.pass(1000, hasFailed)
  const failedNode = [...cluster.nodes.values()].find(({ runtime }) => runtime?.hasFailed)
  if (failedNode) fail(`nodeFailed: ${await failedNode.runtime?.failed}`)
  return { violation: violation ?? findLack(), confirmations: application.confirmations, trace: lines }
}

export const simulateAccess = async (subject: Subject, seed: number): Promise<Verdict> => {
  const prng = new Prng(`access ${seed}`)
  const clock = new Clock()
  const restores = [clock.install(() => prng.next()), signSynchronously()]
  try {
    return await play(subject, clock, prng)
  } finally {
    for (const restore of restores) restore()
  }
}
