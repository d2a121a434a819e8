// Who loses connections, and what waits, when the kernel's socket buffers fill. The budget is 1,000 bytes here.
import type { Socket } from 'node:net'
import { test } from 'tap'
import { trustedUser } from '../../../../src/server/http/connections/memory.js'
import { SocketBuffers, socketBufferPace } from '../../../../src/server/http/connections/socket-buffers.js'
import type { TcpQueue } from '../../../../src/server/runtime/tcp-queues.js'

const slowMs = 10_000

class FakeSocket {
  readonly localPort = 80
  readonly writableLength = 0
  writableFinished = false
  bytesWritten = 0
  sendBytes = 0
  receiveBytes = 0
  state: 'open' | 'closed' | 'reset' = 'open'

  constructor(readonly remotePort: number) {}

  destroy(): void {
    if (this.state === 'open') this.state = 'closed'
  }

  resetAndDestroy(): void {
    this.state = 'reset'
  }
}

class Host {
  readonly sockets: FakeSocket[] = []
  /** The TCP memory of other programs. */
  foreignBytes = 0
  scans = 0
  /** How many slices a scan takes. It sees the sockets as they are at its start. */
  slices = 1
  #nowMs = 0
  readonly buffers = new SocketBuffers({ maxSocketBufferBytes: 1000, slowMs }, () => ({
    measureHost: () => this.foreignBytes + this.heldBytes,
    scan: () => this.#scan(),
    close() {},
  }))

  constructor() {
    this.buffers.addPort(80)
  }

  *#scan(): Iterator<void, readonly TcpQueue[]> {
    this.scans++
    const queues = this.#holding.map((socket) => ({
      ...socket,
      remoteAddress: 'a',
      isOrphan: socket.state === 'closed',
    }))
    for (let slice = 1; slice < this.slices; slice++) yield
    return queues
  }

  get #holding(): readonly FakeSocket[] {
    return this.sockets.filter(({ state }) => state !== 'reset')
  }

  get heldBytes(): number {
    return this.#holding.reduce((sum, { sendBytes, receiveBytes }) => sum + sendBytes + receiveBytes, 0)
  }

  connect(user: string | undefined, sendBytes: number): FakeSocket {
    const fake = Object.assign(new FakeSocket(this.sockets.length + 1), { sendBytes, bytesWritten: sendBytes })
    const socket = fake as unknown as Socket
    this.sockets.push(fake)
    this.buffers.add(socket, socket, 'a', { owner: { account: '', evict() {} }, user, socketBytes: 0, inputBytes: 0 })
    return fake
  }

  connectMany(count: number, userOf: (n: number) => string | undefined, sendBytes: number): readonly FakeSocket[] {
    return Array.from({ length: count }, (_, n) => this.connect(userOf(n), sendBytes))
  }

  pass(ms = slowMs / 4): void {
    this.#nowMs += ms
    this.buffers.check(this.#nowMs)
  }
}

const countOpen = (sockets: readonly FakeSocket[]): number => sockets.filter(({ state }) => state === 'open').length

test('strangers together, and one user, lose their connections before any light user does', (t) => {
  for (const user of [undefined, 'eve']) {
    for (const queue of ['sendBytes', 'receiveBytes'] as const) {
      const host = new Host()
      const light = [host.connect('ann', 90), host.connect('bob', 105)]
      for (const socket of host.connectMany(100, () => user, 0)) socket[queue] = 10
      host.pass()
      t.equal(countOpen(light), 2)
      t.equal(host.heldBytes, 295)
    }
  }
  t.end()
})

test('many light clients make deliveries wait, and lose connections only when the buffers overflow', (t) => {
  for (const userOf of [(n: number) => `user ${n}`, () => trustedUser]) {
    const host = new Host()
    let resumed = 0
    const admitted = () => [true, false].map((isLarge) => host.buffers.admits(isLarge, () => resumed++))
    const grow = (): void => {
      host.connectMany(25, userOf, 10)
      host.pass()
    }
    grow()
    t.strictSame(admitted(), [true, true])
    grow()
    t.strictSame(admitted(), [false, true])
    grow()
    t.strictSame([admitted(), countOpen(host.sockets)], [[false, false], 75])
    grow()
    t.strictSame([countOpen(host.sockets), resumed], [60, 0])

    for (const socket of host.sockets) socket.sendBytes = 0
    host.pass()
    t.strictSame([admitted(), resumed], [[true, true], 1])
  }
  t.end()
})

test('in crowded buffers, clients that do not read lose their connections, and those that read stay', (t) => {
  const host = new Host()
  const phone = host.connect('ann', 90)
  host.connectMany(50, (n) => `user ${n}`, 10)
  for (let i = 0; i < 6; i++) {
    host.pass()
    phone.bytesWritten += 30
  }
  t.equal(phone.state, 'open')
  t.equal(host.heldBytes, 300)
  t.end()
})

test('several users who each stay within their share cannot make deliveries wait for ever', (t) => {
  for (const queue of ['sendBytes', 'receiveBytes'] as const) {
    const host = new Host()
    const phone = host.connect('ann', 40)
    let isResumed = false
    const resume = (): void => {
      isResumed = true
    }
    let sockets: readonly FakeSocket[] = []
    for (let i = 0; i < 6 && !isResumed; i++) {
      // New connections replace the old ones before those count as slow.
      for (const socket of sockets) socket.resetAndDestroy()
      sockets = host.connectMany(60, (n) => `user ${n % 6}`, 0)
      for (const socket of sockets) socket[queue] = 10
      phone.bytesWritten += 40
      host.pass()
      if (i === 0) t.notOk(host.buffers.admits(false, resume))
    }
    t.strictSame([isResumed, phone.state, host.heldBytes], [true, 'open', 300])
  }
  t.end()
})

test('a client that does not read keeps its connection while there is memory', (t) => {
  const host = new Host()
  host.buffers.spareBytes = 1000
  const socket = host.connect('ann', 700)
  for (let i = 0; i < 10; i++) host.pass()
  t.equal(socket.state, 'open')
  host.buffers.spareBytes = 0
  host.pass()
  t.equal(socket.state, 'reset')
  t.end()
})

test('while the buffers are watched, closing a socket leaves no data in the kernel', (t) => {
  const host = new Host()
  const [early, aborted, finished, evicted] = host.connectMany(4, (n) => `user ${n}`, 60)
  const states = () => host.sockets.map(({ state }) => state)
  if (!early || !aborted || !finished || !evicted) throw new Error('no sockets')
  early.destroy()
  host.pass()
  for (const socket of [finished, evicted]) socket.writableFinished = true
  for (const socket of [aborted, finished, evicted]) socket.destroy()
  host.foreignBytes = 1000
  host.connect('other', 100)
  host.pass()
  t.strictSame(states(), ['closed', 'reset', 'open', 'open', 'open'])

  host.buffers.abort(evicted as unknown as Socket)
  finished.sendBytes = 1
  host.pass()
  t.strictSame(states(), ['closed', 'reset', 'closed', 'reset', 'open'])
  t.end()
})

test('the data that a crashed node has left on the port stops no delivery', (t) => {
  const host = new Host()
  host.connect('ann', 5000).destroy()
  host.pass()
  t.strictSame([host.buffers.isWatched, host.buffers.isCrowded], [true, false])
  t.end()
})

test('sockets are measured only if the host holds much, and as soon as a broadcast makes that grow', (t) => {
  const host = new Host()
  const socket = host.connect('eve', 100)
  host.pass()
  t.equal(host.scans, 0)

  host.foreignBytes = 100_000
  host.pass(1e9)
  host.pass(1)
  t.strictSame([host.scans, host.buffers.isWatched], [1, false], "other programs' memory does not count")

  host.foreignBytes = 50_000
  host.pass(1)
  socket.sendBytes = 500
  host.buffers.onWrite(400)
  t.equal(socket.state, 'reset')
  t.end()
})

test('a long scan leaves time between its slices', (t) => {
  const host = new Host()
  host.slices = 3
  host.foreignBytes = 300
  host.connect('ann', 10)
  host.pass()
  host.pass()
  host.pass(socketBufferPace.sampleMs)
  t.equal(host.buffers.bytes, 310)
  host.pass()
  t.strictSame([host.buffers.bytes, host.scans], [10, 1])
  t.end()
})

test('no delivery waits for the result of a scan', (t) => {
  const host = new Host()
  host.slices = 100
  host.foreignBytes = 300
  host.connect('ann', 10)
  host.pass()
  host.foreignBytes = 5000
  host.pass()
  t.strictSame([host.buffers.admits(true, () => {}), host.scans], [true, 1])
  t.end()
})

test('what the port writes during a scan still counts after it, unless the clients have read it', (t) => {
  const cases = [
    { written: 350, unread: 350, foreign: 0, expected: 450 },
    { written: 350, unread: 0, foreign: 0, expected: 100 },
    { written: 0, unread: 0, foreign: 5000, expected: 100 },
  ]
  for (const { written, unread, foreign, expected } of cases) {
    const host = new Host()
    host.slices = 2
    host.foreignBytes = 200
    const socket = host.connect('ann', 100)
    host.pass()
    socket.sendBytes += unread
    host.foreignBytes += foreign
    if (written > 0) host.buffers.onWrite(written)
    else host.pass()
    t.equal(host.buffers.bytes, expected)
  }
  t.end()
})

test('a socket that ends during a scan stays open until a later scan has found it empty', (t) => {
  const host = new Host()
  host.slices = 2
  host.connect('ann', 250)
  const socket = host.connect('bob', 0)
  host.pass()
  Object.assign(socket, { sendBytes: 50, writableFinished: true }).destroy()
  host.pass()
  t.equal(socket.state, 'open')
  socket.sendBytes = 0
  host.pass()
  host.pass()
  t.equal(socket.state, 'closed')
  t.end()
})

test('a scan is abandoned when the last connection has closed, because its result would be outdated', (t) => {
  const host = new Host()
  host.slices = 3
  const socket = host.connect('ann', 250)
  host.pass()
  host.buffers.remove(socket as unknown as Socket)
  host.pass()
  host.connect('bob', 0)
  host.pass()
  t.equal(host.scans, 2)
  t.end()
})
