import { decode, encode } from '../src/backend/wire/codec.js'
import type { Batch } from '../src/core/mesh/message.js'
import { message, nodeId } from '../test/support/single-node.js'
import { type Case, callCase, type Part, payload } from './part.js'

const members = 3

/** The frame that a node in a cluster of three sends every two milliseconds. */
export const batchOf = (records: number, bytes: number): Batch => ({
  type: 'batch',
  view: { ballot: 4, proposer: nodeId(1) },
  row: Array.from({ length: members }, () => 1_000_000),
  first: 1_000_000 - records,
  records: Array.from({ length: records }, (_, i) => ({
    ...message(`channel-${i % 3}`, ''),
    tail: payload(bytes),
    seq: 1_000_000 - records + i,
    time: Date.UTC(2026, 0, 1) * 4096 + i,
  })),
})

const pair = (what: string, batch: Batch): Case[] => [
  callCase(`encode ${what}`, () => () => encode(batch)),
  callCase(`decode ${what}`, () => {
    const bytes = encode(batch)
    return () => decode(bytes)
  }),
]

/** Encodes and decodes frames between nodes. */
export const codec: Part = {
  name: 'codec',
  cases: [
    ...pair('a row', batchOf(0, 0)),
    ...pair('1 record of 200 B', batchOf(1, 200)),
    ...pair('10 records of 200 B', batchOf(10, 200)),
    ...pair('10 records of 16 KiB', batchOf(10, 16_384)),
  ],
}
