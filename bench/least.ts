/**
 * A minimal server for the same requests. Like a node, it reads into one shared buffer, keeps messages, holds polls and
 * writes without the stream layer. It checks, orders and limits nothing. So its cost is the share of Node.js and the
 * system in the cost of a node. docs/performance.md compares them.
 *
 *     node dist/bench/least.js 7499     # then any load generator that sends POST /{database}/bus and /bus/publish
 */
import { createServer, type SocketConstructorOpts } from 'node:net'
import { DirectSocket, put } from '../src/runtime/node-internals/write-socket.js'

const keptMost = 20_000

class Channel {
  readonly messages: (string | undefined)[] = []
  waiting: DirectSocket[] = []

  add(message: string): number {
    const id = this.messages.push(message)
    if (id > keptMost) this.messages[id - keptMost - 1] = undefined
    return id
  }
}

const channels = new Map<string, Channel>()
const shared = Buffer.allocUnsafeSlow(64 * 1024)

const channelOf = (name: string): Channel => {
  const known = channels.get(name)
  if (known) return known
  const made = new Channel()
  channels.set(name, made)
  return made
}

const answer = (body: string): string =>
  `HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`

const messageAnswer = (name: string, message: string | undefined, id: number): string =>
  answer(`{"message":${message},"channel":"${name}","message_id":"${id}"}`)

/** Returns the text from `before` to the next quote. */
const wordAfter = (text: string, before: string): string => {
  const from = text.indexOf(before) + before.length
  return text.slice(from, text.indexOf('"', from))
}

const publish = (socket: DirectSocket, name: string, message: string): void => {
  const channel = channelOf(name)
  const id = channel.add(message)
  put(socket, answer(`{"message_id":"${id}"}`))
  if (channel.waiting.length === 0) return
  const { waiting } = channel
  channel.waiting = []
  const text = messageAnswer(name, message, id)
  for (const subscriber of waiting) put(subscriber, text)
}

const poll = (socket: DirectSocket, name: string, last: number | undefined): void => {
  const channel = channelOf(name)
  const id = (last ?? channel.messages.length) + 1
  if (id > channel.messages.length) channel.waiting.push(socket)
  else put(socket, messageAnswer(name, channel.messages[id - 1], id))
}

const received = (socket: DirectSocket, text: string): void => {
  if (text.slice(0, 256).includes('/bus/publish ')) {
    publish(socket, wordAfter(text, '"channel":"'), text.slice(text.indexOf('"message":') + 10, -1))
    return
  }
  const isFirst = text.includes('"last_message":null')
  poll(socket, wordAfter(text, '"channels":["'), isFirst ? undefined : Number(wordAfter(text, '"last_message":"')))
}

/** The handle of an accepted connection, before node:net creates its socket. */
interface Handle {
  setNoDelay(isOn: boolean): void
}

const accept = (handle: Handle): void => {
  handle.setNoDelay(true)
  const onread = {
    buffer: shared,
    callback: (size: number): boolean => {
      received(socket, shared.toString('latin1', 0, size))
      return true
    },
  }
  const socket = new DirectSocket({ handle, onread } as SocketConstructorOpts)
  socket.on('error', () => socket.destroy()).resume()
}

const server = createServer()
server.listen(Number(process.argv[2] ?? 7499), '127.0.0.1', () => {
  const { _handle: listener } = server as unknown as {
    _handle: { onconnection: (error: number, handle: Handle) => void }
  }
  listener.onconnection = (error, handle) => {
    if (error === 0) accept(handle)
  }
})
