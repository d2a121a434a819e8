// Whose deliveries wait, and who loses connections, when clients leave data unread. The kernel's budget is 100 MiB here.
import type { Socket } from 'node:net'
import { type Test, test } from 'tap'
import { lightBytes, progressBytes, TrackedSocket } from '../../../../src/server/http/connections/buffer-usage.js'
import { trustedUser } from '../../../../src/server/http/connections/memory.js'
import {
  SocketBuffers,
  socketBufferLimits,
  socketBufferPace,
} from '../../../../src/server/http/connections/socket-buffers.js'
import { compare } from '../../../support/compare.js'

const kib = 2 ** 10
const mib = 2 ** 20
const slowMs = 10_000
const { stallMs } = socketBufferLimits

class FakeSocket {
  readonly tracked: TrackedSocket
  writableLength = 0
  writableFinished = false
  kernelBytes = 0
  ackedBytes = 0
  maxUnsentBytes = Number.POSITIVE_INFINITY
  state: 'open' | 'closed' | 'reset' = 'open'

  constructor(
    private readonly buffers: SocketBuffers,
    user: string | undefined,
  ) {
    const allocation = { owner: { account: '', evict() {} }, user, socketBytes: 0, inputBytes: 0 }
    const socket = this as unknown as Socket
    this.tracked = new TrackedSocket(socket, { allocation })
    buffers.add(this.tracked, socket)
  }

  /** Writes what the kernel takes. */
  write(bytes: number): this {
    this.kernelBytes += bytes
    this.buffers.onWrite(this.tracked, 'x'.repeat(bytes))
    return this
  }

  /** Writes what stays in the process. */
  queue(buffer: Buffer): this {
    this.writableLength += buffer.length
    this.buffers.onWrite(this.tracked, buffer)
    return this
  }

  read(bytes = this.kernelBytes): void {
    this.kernelBytes -= bytes
    this.ackedBytes += bytes
  }

  admits(bytes: number): boolean {
    return this.buffers.admits(this.tracked, bytes)
  }

  destroy(): void {
    if (this.state === 'open') this.state = 'closed'
  }

  resetAndDestroy(): void {
    this.state = 'reset'
  }
}

class Port {
  readonly sockets: FakeSocket[] = []
  readonly buffers = new SocketBuffers(
    { maxSocketBufferBytes: 100 * mib, maxOutboundTotalBytes: 20 * mib, slowMs },
    {
      limitUnsent: (socket, bytes) => void Object.assign(socket, { maxUnsentBytes: bytes }),
      measure: (socket) => {
        const { kernelBytes, ackedBytes } = socket as unknown as FakeSocket
        this.measurements++
        return { bytes: kernelBytes, ackedBytes, unsentBytes: kernelBytes }
      },
    },
  )
  measurements = 0
  #nowMs = 0
  #timer: (() => void) | undefined

  constructor(t: Test) {
    t.intercept(performance, 'now', { value: () => this.#nowMs })
    const setTimer = (callback: () => void) => {
      this.#timer = callback
      return { unref: () => ({}) }
    }
    t.intercept(globalThis, 'setTimeout', { value: setTimer })
  }

  get hasTimer(): boolean {
    return this.#timer !== undefined
  }

  get heldMib(): number {
    const holding = this.sockets.filter(({ state }) => state !== 'reset')
    return holding.reduce((sum, { kernelBytes }) => sum + kernelBytes, 0) / mib
  }

  connect(user: string | undefined): FakeSocket {
    const socket = new FakeSocket(this.buffers, user)
    this.sockets.push(socket)
    return socket
  }

  connectMany(count: number, userOf: (n: number) => string | undefined = (n) => `user ${n}`): readonly FakeSocket[] {
    return Array.from({ length: count }, (_, n) => this.connect(userOf(n)))
  }

  /** Advances the clock, and runs the check if one is scheduled. */
  pass(ms = socketBufferPace.checkMs): void {
    const timer = this.#timer
    this.#nowMs += ms
    this.#timer = undefined
    timer?.()
  }
}

/** Writes deliveries of this size to the sockets in turn, until none is admitted. */
const fill = (sockets: readonly FakeSocket[], bytes: number): void => {
  for (let admitted = sockets; admitted.length > 0;)
    admitted = admitted.filter((socket) => socket.admits(bytes) && socket.write(bytes))
}

const countOpen = (sockets: readonly FakeSocket[]): number => sockets.filter(({ state }) => state === 'open').length

test('the kernel is told how much it may hold for each connection', (t) => {
  t.equal(new Port(t).connect('ann').maxUnsentBytes, socketBufferLimits.unsentBytes)
  t.end()
})

for (const users of [1, 5, 20, 200])
  test(`${users} users who do not read wait, and delay no other user`, (t) => {
    const port = new Port(t)
    const sockets = port.connectMany(7 * users, (n) => `user ${n % users}`)
    fill(sockets, 50 * kib)
    port.pass()
    fill(sockets, 50 * kib)
    const light = port.connect('ann')
    t.strictSame([light.admits(100), light.admits(17_000), light.admits(lightBytes)], [true, true, true])
    t.equal(port.buffers.isBacklogged(light.tracked), false)
    t.ok(sockets.every(({ tracked }) => port.buffers.isBacklogged(tracked)))
    t.equal(countOpen(sockets), sockets.length)
    compare(t, port.heldMib, '<', 41)
    if (users < 200) t.ok(light.admits(mib), 'a large delivery has room too')
    t.end()
  })

test('each connection of a trusted client has a share of its own', (t) => {
  const port = new Port(t)
  fill([port.connect(trustedUser)], mib)
  t.ok(port.connect(trustedUser).admits(mib))
  t.end()
})

test('a client in the same process does not wait for anonymous clients', (t) => {
  const port = new Port(t)
  fill([port.connect(undefined)], mib)
  t.notOk(port.connect(undefined).admits(100))
  const inProcess = new TrackedSocket({} as Socket, { allocation: undefined })
  t.ok(port.buffers.admits(inProcess, mib))
  t.end()
})

test('a broadcast to very many users waits for them to read, and resets none', (t) => {
  const port = new Port(t)
  const large = port.connectMany(1000)
  const small = port.connectMany(5000, (n) => `other ${n}`)
  for (const socket of large) if (socket.admits(200 * kib)) socket.write(200 * kib)
  t.equal(Math.round(port.heldMib), 40)
  for (const socket of small) if (socket.admits(17_000)) socket.write(17_000)
  t.equal(Math.round(port.heldMib), 57, 'the first part of each user counts against the reserve of 30 MiB')
  t.equal(countOpen(port.sockets), 6000)

  const waiting = port.connect('ann')
  const admitted: boolean[] = []
  t.equal(waiting.admits(100), false)
  t.equal(port.buffers.isBacklogged(waiting.tracked), false)
  port.buffers.afterNextCheck(() => admitted.push(waiting.admits(mib)))
  for (const socket of port.sockets) socket.read()
  port.pass()
  t.strictSame([admitted, port.buffers.usage.total.bytes, port.buffers.usage.lightTotalBytes], [[true], 0, 0])
  t.end()
})

test('a client that has read since the last write does not wait for the next check', (t) => {
  const socket = new Port(t).connect('ann')
  fill([socket], mib)
  socket.read()
  t.ok(socket.admits(mib))
  t.end()
})

test('when memory is short, clients that have stopped reading are reset, and a slow phone stays', (t) => {
  const port = new Port(t)
  const phone = port.connect('ann').write(mib)
  const trickle = port.connect('eve').write(mib)
  const stopped = port.connectMany(200)
  fill(stopped, 250 * kib)
  port.pass()
  port.pass(stallMs - 1 - socketBufferPace.checkMs)
  t.equal(countOpen(port.sockets), 202)

  phone.read(progressBytes)
  trickle.read(progressBytes - 1)
  port.pass(stallMs / 2)
  t.strictSame([phone.state, trickle.state], ['open', 'reset'])
  t.ok(port.connect('bob').admits(mib))
  t.end()
})

test('one check resets only some of the clients that have stopped reading', (t) => {
  const port = new Port(t)
  for (const socket of port.connectMany(200)) socket.write(300 * kib)
  port.pass()
  port.pass(stallMs)
  t.equal(countOpen(port.sockets), 200 - socketBufferPace.maxStuck)
  t.end()
})

test('a client that reads its few small messages has not stopped reading', (t) => {
  const port = new Port(t)
  const busy = port.connectMany(45).map((socket) => socket.write(mib))
  const socket = port.connect('ann').write(100)
  for (let i = 0; i < 6; i++) {
    socket.read()
    socket.write(100)
    for (const each of busy) each.read(progressBytes)
    port.pass(stallMs / 2)
  }
  t.equal(countOpen(port.sockets), 46)
  t.end()
})

test('clients that do not read are measured less and less often', (t) => {
  const port = new Port(t)
  const socket = port.connect('ann').write(13 * mib)
  for (let i = 0; i < 40; i++) {
    port.pass()
    socket.admits(mib)
  }
  compare(t, port.measurements, '<', 20)
  t.end()
})

test("a user's dead connections do not keep its live one waiting", (t) => {
  const port = new Port(t)
  const live = port.connect('ann')
  fill(
    port.connectMany(7, () => 'ann'),
    mib,
  )
  port.pass()
  t.equal(live.admits(100), false)
  port.pass(stallMs)
  t.strictSame([live.state, live.admits(100)], ['open', true])
  t.end()
})

test('a client that does not read keeps its connection while there is memory', (t) => {
  const port = new Port(t)
  port.buffers.spareBytes = 100 * mib
  const socket = port.connect('ann').write(20 * mib)
  for (let i = 0; i < 3; i++) port.pass(slowMs)
  t.equal(socket.state, 'open')
  port.buffers.spareBytes = 0
  for (let i = 0; i < 2; i++) port.pass(slowMs)
  t.equal(socket.state, 'reset')
  t.end()
})

for (const user of [undefined, 'eve'])
  for (const kind of ['responses', 'requests'])
    test(`a flood of unread ${kind} of ${user ?? 'strangers'} is cut back before it displaces a paused phone`, (t) => {
      const port = new Port(t)
      const phone = port.connect('ann').write(mib)
      let peakMib = 0
      for (const [n, socket] of port.connectMany(1000, () => user).entries()) {
        if (kind === 'responses') socket.write(256 * kib)
        else port.buffers.setInputPaused(Object.assign(socket, { kernelBytes: 256 * kib }).tracked, true)
        peakMib = Math.max(peakMib, port.heldMib)
        if (n > 500) port.pass()
      }
      t.equal(phone.state, 'open')
      compare(t, peakMib, '<', 46)
      t.end()
    })

test('a user with one large connection and a few small ones is not heavy', (t) => {
  const port = new Port(t)
  const sockets = [socketBufferLimits.heavyBytes, 45 * mib].map((bytes) => port.connect('ann').write(bytes))
  port.pass()
  t.equal(countOpen(sockets), 2)
  port.connect('ann').write(1)
  port.pass()
  t.equal(countOpen(sockets), 1)
  t.end()
})

test('responses of very many users cannot wait, so the largest are reset when the buffers overflow', (t) => {
  const port = new Port(t)
  const small = port.connect('ann').write(kib)
  for (const socket of port.connectMany(200)) socket.write(mib)
  port.pass()
  t.strictSame([Math.floor(port.heldMib), small.state], [79, 'open'])
  t.end()
})

test('input is measured for as long as the node does not read it', (t) => {
  const port = new Port(t)
  const socket = port.connect('eve')
  port.buffers.setInputPaused(socket.tracked, true)
  port.pass()
  socket.kernelBytes = mib
  port.pass()
  t.equal(port.buffers.usage.total.kernelBytes, mib)
  port.buffers.setInputPaused(socket.tracked, false)
  port.pass()
  t.equal(port.hasTimer, false)
  t.end()
})

test('a queued buffer counts once, for as long as any socket holds it', (t) => {
  const port = new Port(t)
  const [first, second] = [Buffer.alloc(mib), Buffer.alloc(2 * mib)]
  const sockets = port.connectMany(3).map((socket) => socket.queue(first).queue(second))
  const totals: number[] = []
  for (const left of [2 * mib, 0]) {
    for (const socket of sockets) {
      socket.writableLength = left
      port.buffers.measure(socket.tracked)
      totals.push(port.buffers.usage.total.queuedBytes / mib)
    }
  }
  t.strictSame(totals, [3, 3, 2, 2, 2, 0])
  t.end()
})

test('output that is queued in the process delays and drops only large writes', (t) => {
  const port = new Port(t)
  const light = port.connect('ann')
  const overflows = (bytes: number): boolean =>
    port.buffers.isOverflowing(port.connect(trustedUser).queue(Buffer.alloc(bytes)).tracked)
  for (const socket of port.connectMany(50)) if (socket.admits(mib)) socket.queue(Buffer.alloc(mib))
  t.equal(port.buffers.usage.total.queuedBytes, 8 * mib)
  t.strictSame([light.admits(17_000), light.admits(mib)], [true, false])
  t.strictSame([overflows(6 * mib), overflows(lightBytes), overflows(lightBytes + 1)], [false, false, true])
  t.end()
})

test('closed sockets may leave only a little data in the kernel', (t) => {
  const port = new Port(t)
  const [early, aborted, finished, evicted, stuck] = port.connectMany(5).map((socket) => socket.write(6 * mib))
  const states = () => port.sockets.map(({ state }) => state)
  if (!early || !aborted || !finished || !evicted || !stuck) throw new Error('no sockets')
  for (const socket of [finished, evicted, stuck]) socket.writableFinished = true
  for (const socket of port.sockets) socket.destroy()
  t.strictSame(states(), ['closed', 'reset', 'open', 'open', 'open'])

  port.buffers.abort(evicted.tracked)
  finished.read()
  port.pass(slowMs - 1)
  t.strictSame(states(), ['closed', 'reset', 'closed', 'reset', 'open'])
  port.pass(1)
  t.equal(stuck.state, 'reset')

  port.pass(socketBufferPace.orphanMs)
  const late = port.connect('bob').write(10 * mib)
  late.destroy()
  t.equal(late.state, 'closed', 'the kernel has given up on the first one')
  t.end()
})

test('a port that stops closes the sockets that were waiting for their clients', (t) => {
  const port = new Port(t)
  const socket = Object.assign(port.connect('ann').write(11 * mib), { writableFinished: true })
  socket.destroy()
  port.buffers.close()
  t.equal(socket.state, 'closed')
  t.end()
})

test('a port with little traffic has no timer, and measures nothing', (t) => {
  const port = new Port(t)
  port.buffers.spareBytes = 0
  const sockets = port.connectMany(3000)
  for (const socket of sockets) socket.write(4 * kib).read()
  t.strictSame([port.hasTimer, port.measurements], [false, 0])

  port.connect('ann').write(mib).read()
  t.ok(port.hasTimer)
  port.pass()
  t.strictSame([port.hasTimer, port.measurements], [false, socketBufferPace.maxMeasured])
  t.end()
})
