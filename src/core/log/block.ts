// Functions that group the messages of a publish request into blocks, compute the size of a block, and split a block
// into single messages again.
import type { ByteString } from '../../shared/byte-string.js'
import { missing } from '../../shared/missing.js'
import { type Block, ByteSlice, type Mutable, type NewMessage, type Owned, type StampedBlock } from './record.js'

/**
 * The bytes that each record is charged in addition to its payload and its channel name. They cover all its other
 * memory, on the heap and outside it.
 */
export const recordOverhead = 200

/**
 * A message whose payload is longer than this many bytes is not joined with other messages into a block, because
 * copying the payload would cost more than joining saves.
 */
export const maxJoinedBytes = 2048

export const countOf = ({ columns }: Block): number => columns?.lengths.length ?? 1

export const countAll = (blocks: readonly Block[]): number => blocks.reduce((sum, each) => sum + countOf(each), 0)

export const lastSeqOf = (block: StampedBlock): number => block.seq + countOf(block) - 1

export const lastTimeOf = (block: StampedBlock): number => block.time + countOf(block) - 1

/** Returns the bytes that the messages of a block are charged against the retention limit. */
export const sizeOf = ({ head, tail, channel, columns }: Block): number => {
  let size = head.length + tail.length
  for (const name of columns?.channels ?? [channel]) size += name.length + recordOverhead
  return size
}

export const sizeOfAll = (blocks: readonly Block[]): number => blocks.reduce((sum, each) => sum + sizeOf(each), 0)

/**
 * Copies a payload, starting at byte offset `from`, into a buffer until the payload ends or the buffer is full. Returns
 * the number of bytes copied.
 */
export const copyPayload = (content: ByteString | ByteSlice, target: Buffer, at: number, from = 0): number => {
  if (content.length === 0) return 0
  if (typeof content === 'string') return target.write(content.slice(from), at, 'latin1')
  return content.bytes.copy(target, at, content.at + from, content.at + content.length)
}

/** Concatenates the payloads of these groups of messages into a new buffer. */
export const joinPayloads = (blocks: readonly Block[]): Buffer => {
  const bytes = blocks.reduce((sum, { head, tail }) => sum + head.length + tail.length, 0)
  const content = Buffer.allocUnsafe(bytes)
  let at = 0
  for (const { head, tail } of blocks) {
    at += copyPayload(head, content, at)
    at += copyPayload(tail, content, at)
  }
  return content
}

const isJoinable = ({ head, tail, lastValue }: NewMessage): boolean =>
  head === '' && tail.length <= maxJoinedBytes && !lastValue

/** True if two consecutive messages of one request differ only in their channel and payload. */
const areAlike = (previous: NewMessage, message: NewMessage): boolean =>
  isJoinable(previous) &&
  isJoinable(message) &&
  previous.publisher === message.publisher &&
  previous.attributes === message.attributes &&
  previous.ttlMs === message.ttlMs &&
  previous.dedupKey === message.dedupKey &&
  (!message.dedupKey || (previous.number ?? Number.NaN) + 1 === message.number)

/** Joins messages that differ only in channel and payload into one block, and copies their payloads into one buffer. */
const toBlock = (messages: readonly NewMessage[]): Block => {
  const first = messages[0] ?? missing()
  if (messages.length === 1) return first
  const content = joinPayloads(messages)
  const columns = { channels: messages.map(({ channel }) => channel), lengths: messages.map(({ tail }) => tail.length) }
  return { ...first, tail: new ByteSlice(content, 0, content.length), columns }
}

/**
 * Groups the messages of one publish request into as few blocks as possible. A block holds consecutive messages that
 * differ only in channel and payload, and may exceed `maxBytes` only if it has a single message.
 */
export const joinMessages = (messages: readonly NewMessage[], maxBytes: number): Block[] => {
  const blocks: Block[] = []
  let from = 0
  let bytes = 0
  messages.forEach((message, i) => {
    const next = messages[i + 1]
    bytes += sizeOf(message)
    const joinsNext = next && areAlike(message, next) && bytes + sizeOf(next) <= maxBytes
    if (joinsNext) return
    blocks.push(toBlock(messages.slice(from, i + 1)))
    from = i + 1
    bytes = 0
  })
  return blocks
}

/** Splits blocks so that each message has a block of its own. The payloads are not copied. */
export const splitAll = <Kind extends Block>(blocks: readonly Kind[]): readonly Kind[] =>
  blocks.some(({ columns }) => columns) ? blocks.flatMap(splitBlock) : blocks

/** Splits a block into one block for each message, each with its own channel, payload, sequence numbers and time. */
const splitBlock = <Kind extends Block>(block: Kind): Kind[] => {
  const { columns, batchRemaining, tail: content, ...shared }: Block & Partial<StampedBlock> = block
  if (!columns) return [block]
  let at = 0
  return columns.lengths.map((length, i) => {
    const tail = content.slice(at, at + length)
    const single: Mutable<Partial<StampedBlock>> = { ...shared, channel: columns.channels[i] ?? missing(), tail }
    if (single.number !== undefined) single.number += i
    if (single.seq !== undefined) single.seq += i
    if (single.time !== undefined) single.time += i
    if (i === 0 && batchRemaining !== undefined) single.batchRemaining = batchRemaining
    at += length
    return single as Kind
  })
}

/**
 * Returns these groups of records without the records whose sequence number is `seq` or lower, which the receiving node
 * already has.
 */
export const blocksAfter = (blocks: readonly StampedBlock[], seq: number): readonly StampedBlock[] => {
  if (blocks.every((block) => block.seq > seq)) return blocks
  const wanted = blocks.filter((block) => lastSeqOf(block) > seq)
  return wanted.flatMap((block) => (block.seq > seq ? block : splitBlock(block).slice(seq + 1 - block.seq)))
}

/**
 * V8 copies a substring that is shorter than this. A longer substring is a view, which keeps the whole original string
 * in memory.
 */
const minSlicedLength = 13

/**
 * Returns a copy of a substring that does not keep the original string in memory. The string must have no lone
 * surrogate.
 */
export const detachString = (text: string): string =>
  text.length < minSlicedLength ? text : Buffer.from(text).toString()

const detachBytes = (text: ByteString): ByteString =>
  text.length < minSlicedLength ? text : Buffer.from(text, 'latin1').toString('latin1')

/**
 * Returns a copy of a group of messages that stays valid after the current engine step. The original's payloads may
 * point into a request buffer or into the message store, which can be overwritten later.
 */
export const detachBlock = <Kind extends Block>(block: Kind): Owned<Kind> => {
  const { head, tail } = block
  return { ...block, head: detachBytes(head), tail: typeof tail === 'string' ? detachBytes(tail) : tail.toString() }
}

/**
 * True if `joinMessages` has copied these messages' payloads into a buffer that nothing else uses. That is never so for
 * small buffers, which Node.js allocates from a shared pool.
 */
export const hasOwnBuffer = ({ columns, tail }: Block): boolean =>
  columns !== undefined && tail instanceof ByteSlice && tail.length === tail.bytes.buffer.byteLength
