// Users and a watching backend for the tests of occupancy, with real clients and tokens that expire.
import type { Test } from 'tap'
import { signToken, type TokenClaims } from '../../src/index.js'
import { type Bus, type Client, type ConnectOptions, connect } from '../../src/sdk/client/index.js'
import { until } from './until.js'

export const jwtSecret = 'k'.repeat(32)
export const backendClaims = { sub: 'backend', occupancy: true, publish: ['feed:*', 'user:*'] }
export const transports = ['ws', 'sse', 'poll'] as const

export const clientOf = (
  t: Test,
  servers: readonly string[],
  claims: TokenClaims,
  more: Partial<ConnectOptions> = {},
): Client => {
  const token = () => signToken(claims, jwtSecret, { expiresIn: 8 })
  const bus = connect({ servers, token, discover: false, backoff: { firstMs: 50, maxMs: 300 }, onError() {}, ...more })
  t.teardown(() => bus.close())
  return bus
}

/** Connects a user who subscribes to the channel `feed:USER`. */
export const connectUser = async (
  t: Test,
  servers: readonly string[],
  user: string,
  more: Partial<ConnectOptions> = {},
): Promise<Client> => {
  const bus = clientOf(t, servers, { sub: user, subscribe: '*', patterns: true, tenants: '*' }, more)
  await bus.subscribe(`feed:${user}`, () => {}).ready
  return bus
}

/** Watches all users and their channels. Each event is recorded as `+NAME` or `-NAME`. */
export const watchAll = (t: Test, bus: Bus) => {
  const [events, present] = [[] as string[], new Set<string>()]
  const record = (name: string, isPresent: boolean): void => {
    if (present.has(name) === isPresent) t.fail(`the events of ${name} do not alternate`)
    present[isPresent ? 'add' : 'delete'](name)
    events.push((isPresent ? '+' : '-') + name)
  }
  const watchers = [
    bus.watchUsers(({ type, user }) => record(user, type === 'online')),
    bus.watchChannels('feed:*', ({ type, channel }) => record(channel, type === 'occupied')),
  ]
  /** Waits until exactly these users are online, and their channels occupied. */
  const shows = (users: readonly string[]): Promise<unknown> => {
    const names = users.flatMap((user) => [user, `feed:${user}`])
    const isRight = () => present.size === names.length && names.every((name) => present.has(name))
    return until(`online: ${users}`, isRight).catch((error) => t.fail(`${error}; events: ${events}`))
  }
  return { events, shows, ready: Promise.all(watchers.map(({ ready }) => ready)) }
}

export const untilUserIs = (bus: Bus, user: string, status: string): Promise<boolean> =>
  until(`${user} is ${status}`, async () => (await bus.occupancy({ users: [user] })).users[user] === status)
