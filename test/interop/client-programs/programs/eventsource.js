import { EventSource } from 'eventsource'
import { eventsUrl } from './loops.js'

new EventSource(eventsUrl).onmessage = ({ data }) => console.log(data)
