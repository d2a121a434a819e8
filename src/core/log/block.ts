// A batch in columns: messages that differ only in their channel and payload travel and are stored as one block.
import { type Claim, type NewMessage, Piece } from './record.js'

export interface Block {
  readonly database: string
  readonly publisher: string
  /** The producer, and the sequence number of the first message. The others follow without a hole. */
  readonly claim: Claim
  readonly number: number
  /** The distinct channels, and for each message the index of its own. */
  readonly names: readonly string[]
  readonly channels: Uint16Array
  /** The payloads, side by side. That of message `i` lies between `offsets[i]` and `offsets[i + 1]`. */
  readonly content: Piece['bytes']
  readonly offsets: Int32Array
}

/** A block in a log. Sequence numbers and Lamport times count up from those of its first record. */
export interface StampedBlock {
  readonly block: Block
  readonly time: number
}

export const messagesOf = (block: Block): NewMessage[] => {
  const { database, publisher, claim, number, names, channels, content, offsets } = block
  return Array.from(channels, (channel, i) => {
    const tail = new Piece(content, offsets[i] as number, (offsets[i + 1] as number) - (offsets[i] as number))
    return { database, channel: names[channel] as string, head: '', tail, claim, number: number + i, publisher }
  })
}
