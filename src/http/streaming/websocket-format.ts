import { endText, headText } from '../../api/poll.js'
import type { Answer } from '../../core/protocol.js'
import { bodyOf } from '../../json/latin1.js'
import { type Body, framed, RopeBuilder } from '../../runtime/rope.js'
import { LastResult } from '../response.js'
import type { Format } from './stream.js'

const shortMax = 125
const mediumMax = 0xffff

/** Returns the head of a text frame of this length. Servers send no mask (RFC 6455, section 5.2). */
const headOf = (bytes: number): string => {
  if (bytes <= shortMax) return String.fromCharCode(0x81, bytes)
  if (bytes <= mediumMax) return String.fromCharCode(0x81, 126, bytes >> 8, bytes & 0xff)
  const head = Buffer.alloc(10)
  head.set([0x81, 127])
  head.writeBigUInt64BE(BigInt(bytes), 2)
  return head.toString('latin1')
}

/** Returns a text frame. `text` is latin1. */
export const frameOf = (text: string): string => headOf(text.length) + text

/** Returns a frame with this object as JSON. */
export const jsonFrame = (members: object): string => frameOf(bodyOf(JSON.stringify(members)))

const framesOf = ({ messages }: Answer): Body => {
  const builder = new RopeBuilder()
  for (const message of messages) {
    const { tail } = message
    const before = `{"type":"message",${headText(message)}`
    const after = endText(message)
    builder.add(headOf(before.length + tail.length + after.length) + before)
    builder.add(tail)
    builder.add(after)
  }
  return builder.end()
}

const messageFrames = new LastResult(framesOf)

/** WebSocket frames. */
export const frames: Format = {
  answer(answer, at) {
    const { gap, messages, cursor } = answer
    const all = messageFrames.of(answer)
    if (!gap) return all
    // Before messages, the gap carries the old cursor. A client that loses the connection there hears of it again.
    return framed(jsonFrame({ type: 'gap', ...gap, cursor: messages.length > 0 ? at : cursor }), all)
  },
  heartbeat: (cursor) => jsonFrame({ type: 'heartbeat', cursor }),
}
