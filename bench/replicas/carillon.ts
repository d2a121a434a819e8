import { connect } from 'node:net'
import { fileURLToPath } from 'node:url'
import { LocalCluster } from '../../src/node/local-cluster.js'
import { freePort, host } from '../../test/support/free-port.js'
import { until } from '../../test/support/until.js'
import { check, type System, startAll } from './system.js'

/** Three nodes. A message is acknowledged when all of them hold it. */
export const carillon: System = {
  name: 'Carillon',
  copies: 3,
  async start() {
    const cluster = await LocalCluster.start(3)
    return { pids: cluster.pids, port: Number(new URL(cluster.urls[0] ?? '').port), stop: () => cluster.stop() }
  },
  publish(channel, message) {
    const body = `{"channel":"${channel}","message":${message}}`
    const head = 'POST /main/bus/publish HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json'
    return `${head}\r\nContent-Length: ${body.length}\r\n\r\n${body}`
  },
  isAcknowledged(text) {
    check(text, /^HTTP\/1\.1 [^2]/)
    return text.endsWith('}')
  },
}

const program = fileURLToPath(new URL('./bare-server.js', import.meta.url))

const listens = (port: number): Promise<boolean> =>
  new Promise((resolve) => {
    const socket = connect({ port, host }, () => resolve(true))
    socket.on('error', () => resolve(false)).on('connect', () => socket.destroy())
  })

/** Three processes that do the same work as Carillon for the sockets, and nothing else. */
export const bareNode: System = {
  name: 'Node.js sockets alone',
  copies: 3,
  async start() {
    const [port = 0, ...others] = [await freePort(), await freePort(), await freePort()]
    const replicas = await startAll(
      process.execPath,
      others.map((other) => [program, `${other}`]),
    )
    await until('the replicas listen', async () => (await Promise.all(others.map(listens))).every(Boolean))
    const primary = await startAll(process.execPath, [[program, `${port}`, ...others.map(String)]])
    await until('the primary listens', () => listens(port))
    return {
      port,
      pids: [...primary.pids, ...replicas.pids],
      stop: async () => {
        await primary.stop()
        await replicas.stop()
      },
    }
  },
  publish: carillon.publish,
  isAcknowledged: carillon.isAcknowledged,
}
