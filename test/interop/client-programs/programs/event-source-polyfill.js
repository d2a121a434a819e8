import { EventSourcePolyfill } from 'event-source-polyfill'
import { eventsUrl } from './loops.js'

new EventSourcePolyfill(eventsUrl).onmessage = ({ data }) => console.log(data)
