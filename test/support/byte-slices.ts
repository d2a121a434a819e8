import { ByteSlice, type NewMessage, type Owned } from '../../src/core/log/record.js'

const connection = Buffer.alloc(2 ** 20)

/**
 * The same messages as they come from a connection. The content of every other one is a slice of the read buffer, which
 * the next read overwrites.
 */
export const asRead = (messages: readonly Owned[]): NewMessage[] => {
  let end = 0
  return messages.map((message) => {
    const { tail } = message
    if (tail.length % 2 === 1 || end + tail.length > connection.length) return message
    const from = end
    end += connection.write(tail, from, 'latin1')
    return { ...message, tail: new ByteSlice(connection, from, end - from) }
  })
}
