import { fetchEventSource } from '@microsoft/fetch-event-source'
import { eventsUrl } from './loops.js'

// The package is for browsers. These are the parts of them that it uses.
Object.assign(globalThis, {
  window: globalThis,
  document: { hidden: false, addEventListener() {}, removeEventListener() {} },
})

fetchEventSource(eventsUrl, { onmessage: ({ event, data }) => event === '' && console.log(data) })
