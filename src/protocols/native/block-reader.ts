// Reads a batch of plain messages into the columns of a block, without an object or a string for each message.
import { isPresenceName } from '../../core/channels/names.js'
import type { Block } from '../../core/log/block.js'
import type { HttpOptions } from '../../http/limits.js'
import { fits } from '../../http/names.js'
import type { JsonReader } from '../../json/reader.js'

export type Columns = Pick<Block, 'names' | 'channels' | 'content' | 'offsets'>

const countMax = 1024
const starts = new Int32Array(countMax)
const offsets = new Int32Array(countMax + 1)
const channels = new Uint16Array(countMax)

/** Reads one message into row `i`. Returns false unless it has just a channel and a payload without `message_id`. */
const readRow = (reader: JsonReader, i: number, names: Map<string, number>, bytesMax: number): boolean => {
  if (!reader.isAt('{')) return false
  reader.open()
  if (!reader.nextMember() || !reader.keyIs('channel') || !reader.isAt('"')) return false
  const name = reader.recurringString()
  const known = names.get(name)
  channels[i] = known ?? names.size
  if (known === undefined) names.set(name, names.size)
  if (!reader.nextMember() || !reader.keyIs('message') || !reader.isAt('{')) return false
  reader.open()
  const start = reader.at
  if (!reader.nextMember()) return false
  do {
    if (reader.keyIs('message_id')) return false
    reader.skip()
  } while (reader.nextMember())
  starts[i] = start
  offsets[i + 1] = (offsets[i] as number) + reader.at - start
  return reader.at - start < bytesMax && !reader.nextMember()
}

export const readColumns = (reader: JsonReader, options: HttpOptions): Columns | undefined => {
  const indexes = new Map<string, number>()
  const max = Math.min(countMax, options.messagesPerRequest)
  let count = 0
  for (reader.open(); reader.nextItem(); count++)
    if (count === max || !readRow(reader, count, indexes, options.bodyBytes)) return undefined
  const names = [...indexes.keys()]
  if (count === 0 || names.some((name) => !fits(name, options.channelBytes) || isPresenceName(name))) return undefined
  const { bytes, at, length } = reader.piece(starts[0] as number, reader.at)
  const content = Buffer.allocUnsafe(length)
  bytes.copy(content, 0, at, at + length)
  closeGaps(content, count)
  return {
    names,
    channels: channels.slice(0, count),
    content: content.subarray(0, offsets[count]),
    offsets: offsets.slice(0, count + 1),
  }
}

const closeGaps = (content: Buffer, count: number): void => {
  for (let i = 1; i < count; i++) {
    const from = (starts[i] as number) - (starts[0] as number)
    content.copyWithin(offsets[i] as number, from, from + (offsets[i + 1] as number) - (offsets[i] as number))
  }
}
