// The differential test. Each generated program runs on one server with Socket.IO's built-in adapter, and on three
// servers with ours. All clients and handlers must see the same. The generator avoids only the differences that
// docs/integrations/socket-io.md lists. CARILLON_FUZZ_LONG=20 runs 1,000 programs.
import { deepStrictEqual } from 'node:assert'
import type { Namespace } from 'socket.io'
import { test } from 'tap'
import type { Prng } from '../../../../src/tools/verify/prng.js'
import { fuzz } from '../../../support/fuzz.js'
import { embedCluster } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'
import { describeAll, type Setup, type User, World } from './world.js'

type Step = (world: World) => unknown

/** One call of a handler, which runs at the server of `user`. */
type Call = (user: User) => unknown

/** `unnoticed`: the client has lost its connection, and its server does not know that yet. */
type State = 'out' | 'in' | 'away' | 'unnoticed'

const rooms = ['red', 'green', 'blue']

class Generator {
  readonly setup: Setup
  readonly #states: State[]
  #count = 0

  constructor(private readonly prng: Prng) {
    this.setup = {
      hasRecovery: prng.chance(0.7),
      hasCleanup: prng.chance(0.6),
      hasParser: prng.chance(0.3),
      hasMiddleware: prng.chance(0.3),
      listensTo: prng.pick(['connect', 'connection']),
      namespaces: Array.from({ length: 4 }, () => prng.pick(['/', '/', '/team-1', '/team-1', '/team-2'])),
    }
    this.#states = this.setup.namespaces.map(() => 'out')
  }

  /** Returns the next step of one of the clients. */
  step(): Step {
    const { prng } = this
    const index = prng.pick([0, 1, 2, 3])
    const state = this.#states[index]
    const play =
      state === 'in'
        ? prng.pick([this.#calls, this.#calls, this.#calls, this.#request, this.#volatile, this.#depart, this.#depart])
        : prng.pick(state === 'out' ? [this.#connect] : [this.#connect, this.#connect, this.#whileAway])
    const step = play.call(this, index)
    return (world) => step(world, world.users[index] as User)
  }

  /** Returns the last step: a server emits, and closes in the same moment. */
  ending(): Step {
    const [index, value] = [this.prng.pick([0, 1, 2]), this.#value()]
    return async (world) => {
      for (const name of new Set(this.setup.namespaces)) world.serverAt(index).of(name).emit('e', value)
      // The built-in adapter loses the event for a client that is still being sent an earlier one.
      if (world.isReference) await world.settle()
      await world.close(index)
    }
  }

  #value(): unknown {
    const n = ++this.#count
    const plain = [n, `text ${n}`, { n, bytes: Buffer.of(n) }, [n, null, new Date(n)], { n, missing: undefined }]
    return this.prng.pick(this.setup.hasParser ? [...plain, new Map([[n, BigInt(n)]]), Number.NaN] : plain)
  }

  #target(): (namespace: Namespace) => ReturnType<Namespace['to']> {
    const [to, except] = [0.35, 0.15].map((share) => rooms.filter(() => this.prng.chance(share)))
    return (namespace) => namespace.to(to ?? []).except(except ?? [])
  }

  /** True if a client of the same namespace is in one of these states. */
  #hasNeighbour(index: number, ...states: State[]): boolean {
    const { namespaces } = this.setup
    return this.#states.some((state, i) => states.includes(state) && namespaces[i] === namespaces[index])
  }

  #connect(index: number) {
    const isUnnoticed = this.#states[index] === 'unnoticed'
    const server = this.prng.pick([0, 0, 1, 2])
    this.#states[index] = 'in'
    return async (world: World, user: User) => {
      // The built-in adapter recovers a client only after its server has noticed the loss.
      if (isUnnoticed && (world.isReference || !this.setup.hasRecovery)) {
        user.socket._onclose('transport close')
        await world.settle()
      }
      await world.connect(user, server)
    }
  }

  #depart(index: number) {
    const state = this.prng.pick<State>(['out', 'away', 'unnoticed', 'unnoticed'])
    const isKicked = state === 'out' && this.prng.chance(0.5)
    const value = this.#value()
    this.#states[index] = state
    return async (_: World, { client, socket }: User) => {
      if (state === 'unnoticed') Object.assign(client.io.engine.transport, { doClose() {} })
      if (state !== 'out') client.io.engine.close()
      else if (!isKicked) client.disconnect()
      else {
        socket.nsp.emit('e', value)
        socket.disconnect()
      }
      await until('a disconnect', () => client.disconnected && (state === 'unnoticed' || socket.disconnected))
    }
  }

  /** A handler that is still running changes the data of a client that has gone, and emits to it. */
  #whileAway() {
    const [login, value] = [++this.#count, this.#value()]
    return (_: World, { socket }: User) => {
      socket.data.login = login
      socket.nsp.server.of(socket.nsp.name).to(socket.id).emit('e', value)
    }
  }

  #calls(index: number) {
    const calls = Array.from({ length: this.prng.pick([1, 2, 4, 7]) }, () => this.#call(index))
    return (_: World, user: User) => {
      for (const call of calls) call(user)
    }
  }

  #call(index: number): Call {
    const [value, target, room, login] = [this.#value(), this.#target(), this.prng.pick(rooms), this.#count]
    const calls: Call[] = [
      ({ socket }) => target(socket.nsp).emit('e', value),
      ({ socket }) => target(socket.nsp).compress(false).emit('e', value),
      ({ socket }) => socket.emit('e', value),
      ({ socket }) => socket.to(room).emit('e', value),
      ({ socket }) => socket.nsp.local.to(socket.id).emit('e', value),
      ({ socket }) => socket.join(room),
      ({ socket }) => socket.join(room),
      ({ socket }) => socket.leave(room),
      ({ socket }) => Object.assign(socket.data, { login }),
      ({ socket }) => Object.assign(socket, { data: { login, avatar: Buffer.of(login) } }),
    ]
    // The built-in adapter replays by the last rooms of a client, and does not change the rooms of one that is away.
    const forAll: Call[] = [
      ({ socket }) => target(socket.nsp).socketsJoin(room),
      ({ socket }) => target(socket.nsp).socketsLeave(room),
    ]
    return this.prng.pick(this.#hasNeighbour(index, 'away', 'unnoticed') ? calls : [...calls, ...forAll])
  }

  /** Volatile events that are a few milliseconds apart reach an idle client, even if they share a batch. */
  #volatile() {
    const [target, values] = [this.#target(), [1, 2, 3].map(() => ({ value: this.#value() }))]
    return async (world: World, { socket }: User) => {
      for (const value of values) {
        target(socket.nsp).volatile.emit('e', value)
        if (world.isReference) await world.settle()
      }
    }
  }

  #request(index: number) {
    const [value, target, server] = [this.#value(), this.#target(), this.prng.pick([0, 1, 2])]
    const requests: ((world: World, user: User) => Promise<unknown>)[] = [
      (_, { client }) => client.emitWithAck('echo', value),
      (_, { socket }) => socket.timeout(5000).emitWithAck('ask', value),
      (_, { socket }) => socket.nsp.local.to(socket.id).timeout(5000).emitWithAck('ask', value),
      (world, { socket }) => target(world.serverAt(server).of(socket.nsp.name)).fetchSockets().then(describeAll),
      async (world) => (world.isReference ? [1, 1] : await world.serverAt(server).serverSideEmitWithAck('count')),
      async (world, { socket, client }) => {
        const [remote] = await world.serverAt(server).of(socket.nsp.name).in(socket.id).fetchSockets()
        remote?.emit('e', value)
        remote?.disconnect()
        await until('a disconnect', () => client.disconnected && socket.disconnected)
        await world.connect(world.users[index] as User, server)
      },
    ]
    // A client that has gone unnoticed would never acknowledge.
    if (!this.#hasNeighbour(index, 'unnoticed'))
      requests.push(async (world, { socket }) => {
        const all = await target(world.serverAt(server).of(socket.nsp.name)).timeout(5000).emitWithAck('ask', value)
        return all.toSorted(([a]: string[], [b = '']: string[]) => a?.localeCompare(b))
      })
    const request = this.prng.pick(requests)
    return async (world: World, user: User) => world.note('results', await request(world, user))
  }
}

test('programs see the same as with the built-in adapter', async (t) => {
  const nodes = await embedCluster(t, 3, { retentionCount: 200 })
  await fuzz(t, { short: 4, long: 50 }, async (prng, n) => {
    const generator = new Generator(prng)
    const steps = Array.from({ length: 20 }, () => generator.step())
    const [ending, batchMs] = [generator.ending(), prng.pick([0, 0, 2])]
    const play = async (world: World): Promise<World['seen']> => {
      try {
        await world.start(`program ${n}`, batchMs)
        for (const step of steps) {
          await step(world)
          await world.settle()
        }
        await ending(world)
        return world.seen
      } finally {
        await world.close()
      }
    }
    const [reference, ours] = await Promise.all(
      [new World(generator.setup), new World(generator.setup, nodes)].map(play),
    )
    for (const who of Object.keys({ ...ours, ...reference }))
      deepStrictEqual({ [who]: ours?.[who] }, { [who]: reference?.[who] })
  })
})
