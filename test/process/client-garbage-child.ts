// Publishes to a stub that confirms everything, first with a backlog and then at a steady pace. Prints how many bytes
// each message of the steady phase has added to V8's old generation.
import { setImmediate as nextTurn } from 'node:timers/promises'
import { getHeapSpaceStatistics } from 'node:v8'
import { Client } from '../../src/sdk/client/client.js'
import type { OpenIo } from '../../src/sdk/client/io.js'

const text = JSON.stringify({ message_ids: new Array(1000).fill('id'), replicas: 3 })
const open: OpenIo = ({ io }, tell) => {
  setImmediate(tell, { type: 'response', io, reply: { status: 200, text } })
  return { abort() {} }
}
const client = new Client({ servers: ['http://a'], discover: false, publishTimeoutMs: 3_600_000 }, open)
const json = (n: number): string => `{"n":${n},"text":"${'x'.repeat(500)}"}`
const publish = (count: number) =>
  Promise.all(Array.from({ length: count }, (_, n) => client.publishText('a', json(n))))
const readOldBytes = (): number =>
  getHeapSpaceStatistics().find(({ space_name: name }) => name === 'old_space')?.space_used_size ?? 0

for (let i = 0; i < 3; i++) await publish(50_000)
const [rounds, count] = [500, 200]
let added = 0
for (let round = -rounds; round < rounds; round++) {
  const before = readOldBytes()
  await publish(count)
  await nextTurn()
  // The first half promotes what is left of the backlog. A full collection must not hide what has been added.
  if (round >= 0) added += Math.max(0, readOldBytes() - before)
}
console.log(Math.round(added / (rounds * count)))
