import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { io } from 'socket.io-client'
import { type Test, test } from 'tap'
import { freePort, host } from '../support/free-port.js'
import { fromRoot } from '../support/paths.js'
import { TcpProxy } from '../support/tcp-proxy.js'
import { until } from '../support/until.js'
import type { Command } from './socket-io-server.js'

// Unchanged clients of Socket.IO behind a balancer, and servers that crash, restart, or lose each other.

/** A process with a server and its node. Other nodes reach it through a proxy that the test can cut. */
class Process {
  port = 0

  private constructor(
    readonly name: string,
    readonly child: ChildProcess,
    readonly proxy: TcpProxy,
    readonly peerPort: number,
  ) {}

  static async start(t: Test, name: string, others: readonly Process[]): Promise<Process> {
    const [proxy, peerPort] = [await TcpProxy.open(t), await freePort()]
    const join = others.map((other) => `${host}:${other.proxy.port}`)
    const addresses = { peerListen: `${host}:${peerPort}`, advertise: `${host}:${proxy.port}`, join }
    const options = JSON.stringify({ name, logLevel: 'error', quorum: 2, ...addresses })
    proxy.lay(peerPort)
    const child = fork(fromRoot('dist/test/process/socket-io-server.js'), [options])
    t.teardown(() => child.kill('SIGKILL'))
    const started = new Process(name, child, proxy, peerPort)
    started.port = await started.#result()
    return started
  }

  ask(command: Command): Promise<number> {
    this.child.send(command)
    return this.#result()
  }

  async #result(): Promise<number> {
    return (await once(this.child, 'message'))[0].result
  }
}

/** Passes each new connection to the next server. */
const balance = async (t: Test, servers: readonly Process[]) => {
  const farEnds = new Map<Socket, Socket>()
  let turn = 0
  const server = createServer((near) => {
    const far = connect(servers[turn++ % servers.length]?.port ?? 0, host)
    farEnds.set(near, far)
    near.on('error', () => {}).pipe(far)
    far.on('error', () => near.destroy()).pipe(near)
    t.teardown(() => far.destroy())
  })
  await once(server.listen(0, host), 'listening')
  t.teardown(() => server.close())
  /** The servers notice nothing, as when a phone changes its network. */
  const cutAtClients = (): void => {
    for (const near of farEnds.keys()) near.destroy()
    turn++
  }
  /** A server that stops would wait 30 s for each of these connections. */
  const closeRemains = (): void => {
    for (const [near, far] of farEnds) if (near.destroyed) far.destroy()
  }
  return { url: `http://${host}:${(server.address() as AddressInfo).port}`, cutAtClients, closeRemains }
}

/**
 * A client that checks its events. Until it is told that it has not recovered, the numbers of each server must count
 * up.
 */
const watch = (t: Test, url: string, room: string) => {
  const delays = { reconnectionDelay: 50, reconnectionDelayMax: 200 }
  const client = io(url, { transports: ['websocket'], forceNew: true, auth: { room }, ...delays })
  const last = new Map<string, number>()
  const state = { client, room, last, events: [] as string[], faults: [] as string[], returns: [] as boolean[] }
  client.once('connect', () =>
    client.on('connect', () => {
      state.returns.push(client.recovered)
      if (!client.recovered) last.clear()
    }),
  )
  client.on('e', (origin: string, n: number) => {
    if (n !== (last.get(origin) ?? n - 1) + 1) state.faults.push(`${n} after ${last.get(origin)} of ${origin}`)
    last.set(origin, n)
    state.events.push(`${origin} ${n}`)
  })
  t.teardown(() => client.disconnect())
  return state
}

test('clients recover exactly, or are told that they did not', async (t) => {
  const servers: Process[] = []
  for (const name of ['a', 'b', 'c']) servers.push(await Process.start(t, name, servers))
  const askAll = (command: Command) => Promise.all(servers.map((server) => server.ask(command)))
  const membersAre = (count: number) =>
    until(`${count} members`, async () => (await askAll('members')).every((each) => each === count))
  await membersAre(3)
  const { url, cutAtClients, closeRemains } = await balance(t, servers)
  const clients = Array.from({ length: 20 }, (_, i) => watch(t, url, i % 2 === 0 ? 'x' : 'y'))
  /** Waits until each client has new events. */
  const flowing = async (some = clients): Promise<void> => {
    const before = some.map(({ events }) => events.length)
    await until('new events', () => some.every(({ events }, i) => events.length > (before[i] ?? 0) + 30))
  }
  /** Waits until all clients have the last event of each running server. Returns how their returns went. */
  const check = async (t: Test): Promise<boolean[]> => {
    await until('all clients', () => clients.every(({ client }) => client.connected))
    await flowing()
    const counts = await askAll('stop')
    const hasAll = ({ last }: (typeof clients)[0]) => servers.every(({ name }, i) => last.get(name) === counts[i])
    await until('the last events', () => clients.every(hasAll))
    t.strictSame(
      clients.flatMap(({ faults }) => faults),
      [],
    )
    return clients.flatMap(({ returns }) => returns.splice(0))
  }
  const allRecover = async (t: Test, atLeast: number): Promise<void> => {
    const returns = await check(t)
    t.ok(returns.length >= atLeast && !returns.includes(false), 'all recover', { returns })
    t.equal(new Set(clients.map(({ events }) => events.join())).size, 1, 'all have the same events in one order')
  }
  const phase = (name: string, run: (t: Test) => Promise<void>) =>
    t.test(name, async (t) => {
      await askAll('start')
      await flowing()
      await run(t)
    })
  await until('all sockets', async () => (await askAll('sockets')).every((count) => count === 20))

  await phase('clients recover after a disconnect that the server does not notice', async (t) => {
    cutAtClients()
    await allRecover(t, 20)
    t.strictSame(await askAll('sockets'), [20, 20, 20], 'the old sockets are closed')
    closeRemains()
  })

  await phase('clients recover after SIGKILL of their server', async (t) => {
    servers.shift()?.child.kill('SIGKILL')
    await t.resolves(askAll('sockets'), 'fetchSockets does not wait for the dead server until its time limit')
    await allRecover(t, 6)
  })

  await phase('clients recover through a rolling restart', async (inner) => {
    for (const name of ['d', 'e', 'f']) {
      const next = await Process.start(t, name, servers)
      await until(`${name} is a member`, async () => (await next.ask('members')) > 0)
      await next.ask('start')
      servers.push(next)
      const old = name === 'f' ? undefined : servers.shift()
      const count = await old?.ask('close')
      if (old) await until('its last event', () => clients.every(({ last }) => last.get(old.name) === count))
      await flowing()
    }
    await allRecover(inner, 20)
  })

  await phase('no client silently misses an event across a network partition', async (t) => {
    for (const { proxy } of servers) {
      proxy.lay(1)
      proxy.cut()
    }
    await membersAre(0)
    // Some clients stay, some change the side, and some are away until the partition has healed.
    const [moving, away] = [clients.slice(7, 13), clients.slice(13)]
    for (const { client } of away) client.io.reconnection(false)
    for (const { client } of [...moving, ...away]) client.io.engine.close()
    for (const { proxy, peerPort } of servers) proxy.lay(peerPort)
    await membersAre(3)
    await flowing(moving)
    for (const { client } of away) client.connect().io.reconnection(true)
    t.equal((await check(t)).length, 13)
  })

  await phase('clients recover again after the partition has healed', async (t) => {
    cutAtClients()
    t.strictSame(await check(t), Array(20).fill(true))
  })
})
