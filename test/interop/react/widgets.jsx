// A page with any number of widgets, each with one hook. A test describes them with `show`, and reads `records`.
import { CarillonProvider, useLiveData, usePresence, useSubscription } from 'carillon/react'
import React, { Fragment, memo, StrictMode, Suspense, startTransition, useInsertionEffect } from 'react'
import { createRoot } from 'react-dom/client'

/** What each mounted widget has received, by its id. widgets.ts has the type. */
const records = {}
/** The errors that the provider has reported. */
const reports = []
let lastStay = 0

/** Records each committed rendering. A "stay" is the time in which a channel is in a widget's target. */
function useRecord(id, channels, { isLoading, error }, update = () => {}) {
  useInsertionEffect(() => {
    records[id] = { stays: {}, order: [] }
    return () => delete records[id]
  }, [id])
  useInsertionEffect(() => {
    const record = records[id]
    const findStay = (channel) => record.stays[channel] ?? { id: ++lastStay, events: [] }
    record.stays = Object.fromEntries(channels.map((channel) => [channel, findStay(channel)]))
    Object.assign(record, { isLoading, error: error?.message })
    update(record)
  })
}

function List({ id, target, options }) {
  const result = useSubscription(target, options)
  useRecord(id, target, result, (record) => {
    const { messages, gap } = result
    record.order = messages.map(({ message }) => message.order)
    record.hasGap = gap !== undefined
    for (const { channel } of messages) if (!target.includes(channel)) reports.push(`${id} shows ${channel}`)
    for (const [channel, stay] of Object.entries(record.stays)) {
      const numbers = messages.filter((each) => each.channel === channel).map(({ message }) => message.number)
      if (stay.events.some((number, i) => numbers[i] !== number)) reports.push(`${id} has dropped some of ${channel}`)
      stay.events = numbers
    }
  })
  return null
}

/** `wait` is a time in milliseconds, or the name of a global promise. */
function Handler({ id, target, options, wait }) {
  const handle = ({ type, channel, message }) => {
    const { stays, order } = records[id]
    if (type === 'gap') for (const stay of Object.values(stays)) stay.events.push('gap')
    else if (!stays[channel]) reports.push(`${id} has got ${channel}`)
    else {
      stays[channel].events.push(message.number)
      order.push(message.order)
    }
    if (message?.isPoison) throw new Error('poison')
    return typeof wait === 'number' ? new Promise((resolve) => setTimeout(resolve, wait)) : globalThis[wait]
  }
  useRecord(id, target, useSubscription(target, handle, options))
  return null
}

function Room({ id, target }) {
  const result = usePresence(target[0])
  useRecord(id, [], result, (record) => Object.assign(record, { data: result.members.map((each) => each.id).join() }))
  return null
}

function Live({ id, target, options }) {
  const { data, error } = useLiveData(target, '/api/data', options)
  useRecord(id, [], { isLoading: data === undefined, error }, (record) => Object.assign(record, { data }))
  return null
}

const never = new Promise(() => {})

function Suspender() {
  throw never
}

const kinds = { list: List, handler: Handler, room: Room, live: Live }

const Widget = memo(({ json }) => {
  const { kind, isHidden, isSuspended, ...props } = JSON.parse(json)
  const Kind = kinds[kind]
  const Activity = React.Activity ?? Fragment
  const mode = React.Activity && { mode: isHidden ? 'hidden' : 'visible' }
  return (
    <Activity {...mode}>
      <Suspense>
        <Kind {...props} />
        {isSuspended && <Suspender />}
      </Suspense>
    </Activity>
  )
})

function App({ widgets, isStrict = true, ...options }) {
  const Mode = isStrict ? StrictMode : Fragment
  return (
    <Mode>
      <CarillonProvider tokenUrl="/api/token" {...options} onError={({ message }) => reports.push(message)}>
        <input />
        {widgets.map((widget) => (
          <Widget key={widget.id} json={JSON.stringify(widget)} />
        ))}
      </CarillonProvider>
    </Mode>
  )
}

const root = createRoot(document.querySelector('main'))
let props = {}
const show = ({ isTransition, ...changes }) => {
  props = { ...props, ...changes }
  const render = () => root.render(<App {...props} />)
  if (isTransition) startTransition(render)
  else render()
}
Object.assign(globalThis, { records, reports, show })
