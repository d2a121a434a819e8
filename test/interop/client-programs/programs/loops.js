// What the packages of npm have in common here. Each of them has a small file of its own beside this one.
import { createInterface } from 'node:readline'
import { setTimeout as pause } from 'node:timers/promises'

const [action, bus, channel] = process.argv.slice(2)

/** Where the events of the channel are. */
export const eventsUrl = `${bus}/events?channel=${channel}&from=earliest`
export const socketUrl = `${bus.replace('http', 'ws')}/socket`
export const subprotocol = 'carillon.v1'

const again = async (post, path, body) => {
  for (;;) {
    const { status, text } = await post(`${bus}/${path}`, body).catch(() => ({}))
    if (status === 200) return text
    await pause(200)
  }
}

const publish = async (post) => {
  for await (const line of createInterface({ input: process.stdin })) {
    await again(post, 'publish', line)
    console.log('ok')
  }
}

const poll = async (post) => {
  for (let cursor = 'earliest'; ;) {
    const text = await again(post, 'poll', JSON.stringify({ channels: [channel], cursor, timeout: 20 }))
    cursor = JSON.parse(text).cursor
    console.log(text)
  }
}

/** `post` sends JSON text, and resolves to the status and the text of the answer. */
export const http = (post) => (action === 'publish' ? publish(post) : poll(post))

/** Frames: what to send when the socket opens, and what to do with each that comes. */
let cursor = 'earliest'
export const subscribe = () => JSON.stringify({ type: 'subscribe', subscription: 1, channels: [channel], from: cursor })
export const take = (text) => {
  const frame = JSON.parse(text)
  if (frame.type !== 'message') return
  cursor = frame.message.message_id
  console.log(text)
}
