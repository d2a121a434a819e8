import { EventSource } from 'eventsource'

// The package wraps the EventSource of the browser.
globalThis.EventSource = EventSource
const { default: ReconnectingEventSource } = await import('reconnecting-eventsource')
const { eventsUrl } = await import('./loops.js')

new ReconnectingEventSource(eventsUrl).onmessage = ({ data }) => console.log(data)

// The timer with which `eventsource` reconnects does not keep the process alive.
setInterval(() => {}, 60_000)
