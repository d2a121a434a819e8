// Drives a node with a small heap into each limit of `limit-attacks.ts`, beside one normal client.
import { Agent, request } from 'node:https'
import { setTimeout as sleep } from 'node:timers/promises'
import { SignJWT } from 'jose'
import type { Test } from 'tap'
import { sum } from '../../bench/plan.js'
import { Authority } from '../support/certificates.js'
import { host } from '../support/free-port.js'
import { until } from '../support/until.js'
import {
  type AttackedNode,
  bytesInUse,
  countsAfter,
  order,
  startAttackedNode,
  startAttackers,
} from './attacked-node.js'
import { type LimitAttack, limitAttacks, type SecureTarget } from './limit-attacks.js'

export interface SmallPlan {
  /** Scales the attacks and the limits, up to 1. */
  readonly scale: number
  /** An attack goes on for this long after it has reached its limit. */
  readonly seconds: number
  readonly flags: readonly string[]
}

/** A request of the normal client. The status is 0 if its connection failed. */
interface Sample {
  readonly status: number
  readonly ms: number
}

const secret = 'a secret for tokens that only the tests know'
/** Compiled code and pools stay after an attack. */
const maxKeptBytes = 24 * 2 ** 20

const tokenOf = (sub: string): Promise<string> =>
  new SignJWT({ sub, tenants: '*', publish: '*', subscribe: '*' })
    .setIssuedAt()
    .setProtectedHeader({ alg: 'HS256' })
    .setExpirationTime('1d')
    .sign(Buffer.from(secret))

/** Publishes and polls steadily while `attack` runs. It does not wait for responses, so a stall shows in full. */
const sampleDuring = async ({ port, ca }: SecureTarget, attack: () => Promise<void>): Promise<Sample[]> => {
  const agent = new Agent({ ca, keepAlive: true, maxSockets: 2 })
  const headers = { 'Content-Type': 'application/json', Authorization: `Bearer ${await tokenOf('normal')}` }
  const send = (action: string, body: object): Promise<Sample> =>
    new Promise((resolve) => {
      const startMs = performance.now()
      const done = (status = 0): void => resolve({ status, ms: performance.now() - startMs })
      request({ host, port, agent, headers, method: 'POST', path: `/main/bus/${action}` })
        .on('response', (response) => done(response.resume().statusCode))
        .on('error', () => done())
        .end(JSON.stringify(body))
    })
  const both = (): Promise<Sample>[] => [
    send('poll', { channels: ['normal'], timeout: 0.001 }),
    send('publish', { channel: 'normal', message: {} }),
  ]
  await Promise.all(both())
  const samples: Promise<Sample>[] = []
  const timer = setInterval(() => samples.push(...both()), 50)
  try {
    await attack().finally(() => clearInterval(timer))
    return await Promise.all([...samples, ...both()])
  } finally {
    agent.destroy()
  }
}

const drive = async (
  t: Test,
  node: AttackedNode,
  target: SecureTarget,
  seconds: number,
): Promise<Map<string, Sample[]>> => {
  const before = bytesInUse(await node.inspector.memory())
  const isFree = async (): Promise<boolean> => {
    const { counters, gauges } = await node.status()
    if (counters.http_connections !== 0 || gauges.subscriptions !== 0 || Number(gauges.memory_bytes) > 65_536)
      return false
    return bytesInUse(await node.inspector.memory()) <= before + maxKeptBytes
  }
  const results = new Map<string, Sample[]>()
  const attackers = startAttackers(t)
  for (const name of Object.keys(limitAttacks) as LimitAttack[]) {
    const { counters: names, connections } = limitAttacks[name]
    const countDefences = async (): Promise<number> => {
      const { counters } = await node.status()
      return sum(names.map((counter) => counters[counter] ?? 0))
    }
    const earlier = await countDefences()
    const samples = await sampleDuring(target, async () => {
      order(attackers, { type: 'limit', name, target })
      const hasBegun = async (): Promise<boolean> =>
        names.length > 0
          ? (await countDefences()) > earlier
          : Number((await node.status()).counters.http_connections) >= connections * target.scale
      await until(`${name}: counted by ${names.join(' or ') || 'nothing'}`, hasBegun)
      await sleep(seconds * 1000)
    })
    results.set(name, samples)
    await countsAfter(attackers, 'stop')
    await until(`${name}: the memory returns`, isFree)
  }
  return results
}

/**
 * Drives a node with TLS, tokens and a heap of 192 MiB into one limit after the other. Returns the requests of a normal
 * client by attack. Rejects if the node does not count the limit by name, or if its memory does not return.
 */
export const attackSmallNode = async (
  t: Test,
  { scale, seconds, flags }: SmallPlan,
): Promise<Map<string, Sample[]>> => {
  const authority = new Authority(t.testdir(), 'ca')
  const { cert, key } = authority.issue('node')
  const access = ['--tls-cert', cert, '--tls-key', key, '--auth', 'jwt']
  const node = await startAttackedNode(t, {
    flags: [...access, '--max-connections-per-address', `${2000 * scale}`, ...flags],
    limits: { core: { maxSubscriptions: 80_000 * scale }, http: { maxExcess: Math.ceil(256 * scale) } },
    env: { NODE_OPTIONS: '--max-old-space-size=192', CARILLON_JWT_SECRET: secret },
  })
  const target = { port: node.process.port, ca: authority.pem, token: await tokenOf('greedy'), scale }
  return await drive(t, node, target, seconds)
}
