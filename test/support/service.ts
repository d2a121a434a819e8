// Imitates a Kubernetes Service, and a cluster behind it whose nodes can be partitioned.
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import type { Test } from 'tap'
import type { Address } from '../../src/server/runtime/address.js'
import { ProxyNetwork } from '../../src/tools/verify/fault-network.js'
import { freePort, host } from './free-port.js'
import { TestProcess } from './node-processes.js'
import { secret } from './test-nodes.js'
import { until } from './until.js'

/**
 * Opens a TCP load balancer, and returns its port. Each new connection goes to the next of the current `endpoints`, and
 * stays there even if that endpoint is removed.
 */
export const openService = async (
  t: Test,
  endpoints: () => readonly Address[],
  at: Address = { host, port: 0 },
): Promise<number> => {
  const sockets = new Set<Socket>()
  let turn = 0
  const server = createServer({ noDelay: true }, (near) => {
    const all = endpoints()
    const endpoint = all[turn++ % all.length]
    if (!endpoint) return void near.resetAndDestroy()
    const far = connect({ ...endpoint, noDelay: true })
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as const) {
      sockets.add(from)
      from.on('error', () => to.destroy()).on('close', () => sockets.delete(from))
      from.pipe(to)
    }
  })
  await once(server.listen(at), 'listening')
  t.teardown(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  return (server.address() as AddressInfo).port
}

/** Starts the processes a, b and c with a quorum of 2. `isolate` silently stops all traffic between a and its peers. */
export const startPartitionable = async (t: Test, flags: readonly string[] = []) => {
  const plans = await Promise.all(
    [...'abc'].map(async (name) => ({ name, port: await freePort(), peerPort: await freePort() })),
  )
  const network = new ProxyNetwork(plans)
  await network.open()
  t.teardown(() => network.close())
  const addressOf = (name: string): string => `${host}:${network.getPort(name)}`
  const nodes = plans.map(({ name, port, peerPort }) => {
    const ports = [
      '--listen',
      `${host}:${port}`,
      '--peer-listen',
      `${host}:${peerPort}`,
      '--advertise',
      addressOf(name),
    ]
    const cluster = ['--name', name, '--quorum', '2', '--balance', 'off', '--join', [...'abc'].map(addressOf).join()]
    const node = new TestProcess({
      name,
      port,
      peerPort,
      args: [...ports, ...cluster, ...flags],
      env: { CARILLON_SECRET: secret },
    })
    node.start()
    t.teardown(() => node.kill())
    return node
  }) as [TestProcess, TestProcess, TestProcess]
  for (const node of nodes) await until(`${node.name} has joined`, () => node.joined(3))
  return { nodes, isolate: () => network.cut({ kind: 'hold', node: 'a', others: ['b', 'c'], ms: 0 }) }
}
