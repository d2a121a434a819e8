// The app of the test on Hermes. The test runs its steps by name, and gets their results as JSON.
import './runtime.js'
import { connect } from 'carillon/client'
import { CarillonProvider, useConnectionStatus, useLiveData, usePresence, useSubscription } from 'carillon/react'
import { cancelStream, readStream, writeStream } from 'carillon/streams'
import { useEffect } from 'react'
import { create } from 'react-test-renderer'

let shown

function Screen({ rooms, site }) {
  const { messages, gap, isLoading } = useSubscription(rooms)
  const { data } = useLiveData('inbox', `${site}/inbox`)
  const { members } = usePresence('lobby')
  const { server } = useConnectionStatus()
  useEffect(() => {
    const numbers = messages.map(({ message }) => message.number)
    shown = { numbers, gap, isLoading, data, members: members.map(({ id }) => id), server }
  })
  return null
}

let root
let opening

const getFailure = (promise) =>
  promise.then(
    () => 'none',
    (error) => (typeof error.code === 'string' ? error.code : error.name),
  )

const readAll = async (stream) => {
  let text = ''
  for await (const chunk of stream) text += chunk
  return text
}

globalThis.steps = {
  render({ servers, site, rooms }) {
    const app = (
      <CarillonProvider servers={servers} user="ann" tokenUrl={`${site}/token`}>
        <Screen rooms={rooms} site={site} />
      </CarillonProvider>
    )
    if (root) root.update(app)
    else root = create(app)
  },

  look() {
    return shown
  },

  async useClient({ channel, ...options }) {
    const bus = connect(options)
    const controller = new AbortController()
    const { signal } = controller
    await bus.publish(channel, { number: 1 }, { signal })
    const { messages } = await bus.history(channel, { signal })
    let first
    for await (const event of bus.subscribe(channel, { from: 'earliest' })) {
      first = event.message.number
      break
    }

    const pending = [bus.publish(channel, {}, { signal }), bus.history(channel, { signal })]
    controller.abort()
    const aborted = await Promise.all([...pending, bus.publish(channel, {}, { signal })].map(getFailure))
    await bus.close()
    return { history: messages.length, first, aborted }
  },

  async useStreams({ channel, ...options }) {
    const bus = connect(options)
    const writer = writeStream(bus, channel).getWriter()
    const reading = readAll(readStream(bus, channel))
    await writer.write('Hello, ')
    await writer.write('Hermes')
    await writer.close()
    const text = await reading

    const endless = writeStream(bus, `${channel}:endless`)
    const endlessWriter = endless.getWriter()
    await endlessWriter.write('more')
    await cancelStream(bus, `${channel}:endless`)
    const failures = [readAll(readStream(bus, `${channel}:endless`)), endlessWriter.closed]
    const cancelled = [...(await Promise.all(failures.map(getFailure))), endless.signal.reason.code]
    await bus.close()
    return { text, cancelled }
  },

  subscribe(options) {
    opening = connect(options)
    opening.subscribe('inbox', () => {})
  },

  async close() {
    await opening.close()
  },
}
