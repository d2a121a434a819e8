import { setImmediate as nextTurn } from 'node:timers/promises'
import { test } from 'tap'
import {
  ConnectionMemory,
  connectionCosts,
  maxConnectionsPerUser,
  trustedUser,
} from '../../../../src/server/http/connections/memory.js'

const { plain } = connectionCosts

/** The reserve holds 16 connections. When it overflows, 14 stay. */
const setUp = () => {
  const memory = new ConnectionMemory({ maxUserConnections: 1000, connectionReserveBytes: 16 * plain })
  const evicted: string[] = []
  const open = (count: number, account: string, user?: string) =>
    Array.from({ length: count }, (_, n) => {
      const allocation = memory.allocate({ account, evict: () => evicted.push(`${account} ${n}`) })
      if (user) memory.assign(allocation, user)
      return allocation
    })
  return { memory, evicted, open }
}

test('the heaviest address loses its oldest connections, and users keep theirs', async (t) => {
  const { open, evicted } = setUp()
  open(maxConnectionsPerUser, 'flood', 'ann')
  open(100, 'backend', trustedUser)
  open(2, 'light')
  open(15, 'flood')
  await nextTurn()
  t.strictSame(evicted, ['flood 0', 'flood 1', 'flood 2'])
})

test('among equal addresses the oldest connections are closed, so a flood cannot lock out new clients', async (t) => {
  const { memory, open, evicted } = setUp()
  for (let n = 0; n < 15; n++) open(1, `${n}`)
  for (const each of open(1, 'new')) memory.resize(each, plain, 500)
  await nextTurn()
  t.strictSame(evicted, ['0 0', '1 0', '2 0'])
})

test('a heavy user displaces neither messages nor clients that have yet to authenticate', async (t) => {
  const { memory, open, evicted } = setUp()
  open(4, 'new')
  open(maxConnectionsPerUser + 13, 'heavy', 'heavy')
  await nextTurn()
  t.strictSame(evicted, ['heavy 0', 'heavy 1', 'heavy 2'])
  t.equal(memory.userBytes, maxConnectionsPerUser * plain)
  t.equal(memory.userCapacity, 1000 - maxConnectionsPerUser)
})

test("a user's waiting input is safe from anonymous clients, but cannot exceed the reserve", async (t) => {
  const { memory, open, evicted } = setUp()
  const busy = open(1, 'busy', 'ann')
  for (const each of busy) memory.resize(each, plain, 5 * plain)
  for (let n = 0; n < 12; n++) open(1, `${n}`)
  await nextTurn()
  t.strictSame(evicted, ['0 0', '1 0', '2 0'])
  for (const each of busy) memory.resize(each, plain, 17 * plain)
  await nextTurn()
  t.equal(evicted.at(-1), 'busy 0')
})

test('a closed connection is freed once, and the peak of the users stays', (t) => {
  const { memory, open } = setUp()
  for (const each of open(3, 'proxy', 'ann')) {
    memory.assign(each, 'bo')
    memory.free(each)
    memory.free(each)
    memory.assign(each, 'cy')
    memory.resize(each, plain, 100)
  }
  t.strictSame([memory.bytes, memory.userCapacity, memory.userBytes], [0, 1000, 3 * plain])
  t.end()
})
