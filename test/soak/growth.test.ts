import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { test } from 'tap'
import { fromRoot } from '../support/paths.js'

interface Growth {
  readonly work: readonly { readonly members: number; readonly blocks: number }[]
  readonly traffic: readonly { readonly members: number; readonly observers: number; readonly bytes: number }[]
}

const { stdout } = await promisify(execFile)(process.execPath, [fromRoot('dist/bench/compare/growth.js'), '--json'])
const { work, traffic }: Growth = JSON.parse(stdout)

test('a publish does no more work with more channels, retained messages or other subscribers', (t) => {
  for (const members of [1, 3]) {
    const blocks = work.filter((row) => row.members === members).map((row) => row.blocks)
    t.equal(blocks.length, 6)
    // The difference comes from checking channels in turn, which has its own limit.
    t.ok(Math.max(...blocks) < 1.25 * Math.min(...blocks), `on ${members}: ${blocks.join(', ')}`)
  }
  t.end()
})

test('each node receives little more than the message itself', (t) => {
  for (const { members, observers, bytes } of traffic.filter((row) => row.members <= 7))
    t.ok(bytes > 200 && bytes <= 1.3 * 200 + 60, `${bytes} bytes with ${members} members and ${observers} observers`)
  t.equal(traffic.at(-1)?.observers, 200)
  t.end()
})
