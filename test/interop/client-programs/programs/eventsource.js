import { EventSource } from 'eventsource'
import { eventsUrl } from './loops.js'

new EventSource(eventsUrl).onmessage = ({ data }) => console.log(data)

// The timer with which `eventsource` reconnects does not keep the process alive.
setInterval(() => {}, 60_000)
