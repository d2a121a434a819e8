// TCP proxies that make one node far away, or put it behind a slow link. They run in a worker thread, because tap's
// async hooks would make them the bottleneck.
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { parentPort, workerData } from 'node:worker_threads'
import { host } from '../support/free-port.js'

/** The `workerData` of the thread. It posts a message when it listens, and replies to each with its byte count. */
export interface LinkPlan {
  /** The port of each proxy, and the port that it leads to. */
  readonly ports: readonly (readonly [from: number, to: number])[]
  readonly roundTripMs: number
  readonly bytesPerSecond: number
}

const { ports, roundTripMs, bytesPerSecond } = workerData as LinkPlan
/** Connections that are opened before the first message are near and fast: those between the healthy members. */
let isSlow = false
let carried = 0
/** A slow link carries packets of this size. */
const packetBytes = Math.min(2 ** 16, Math.ceil(bytesPerSecond / 100))
/** The link reads no more while this much time's worth of bytes waits in it, so that the sender feels back-pressure. */
const bufferMs = 500
/** All connections share the link. */
let freeAtMs = 0

const carry = (from: Socket, to: Socket): void => {
  const packets: { readonly dueMs: number; readonly bytes: Buffer }[] = []
  const timer = setInterval(() => {
    const nowMs = performance.now()
    while (packets[0] && packets[0].dueMs <= nowMs) to.write(packets.shift()?.bytes ?? '')
    if (packets.length === 0 || freeAtMs - nowMs < bufferMs) from.resume()
  }, 2)
  from.on('close', () => clearInterval(timer))
  from.on('data', (chunk: Buffer) => {
    carried += chunk.length
    for (let at = 0; at < chunk.length; at += packetBytes) {
      const bytes = chunk.subarray(at, at + packetBytes)
      freeAtMs = Math.max(freeAtMs, performance.now()) + (1000 * bytes.length) / bytesPerSecond
      packets.push({ dueMs: freeAtMs + roundTripMs / 2, bytes })
    }
    if (freeAtMs - performance.now() > bufferMs) from.pause()
  })
}

for (const [port, target] of ports) {
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ port: target, host, noDelay: true })
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as const) {
      from.on('error', () => {}).on('close', () => to.destroy())
      if (isSlow) carry(from, to)
      else from.pipe(to)
    }
  })
  await once(server.listen(port, host), 'listening')
}
parentPort?.on('message', () => {
  isSlow = true
  parentPort?.postMessage(carried)
})
parentPort?.postMessage(0)
