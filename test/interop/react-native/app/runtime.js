// Sets up the globals of an Android app on the Hermes command line. `fetch`, `WebSocket`, `URL` and `AbortController`
// are React Native's own. Their native modules, and the timers, are played by device.ts: this file prints calls to
// them, and device.ts types their events into the REPL.

const callHost = (...args) => print(`host ${JSON.stringify(args)}`)

const timers = new Map()
let lastTimer = 0
const startTimer =
  (isRepeated) =>
  (callback, ms = 0) => {
    timers.set(++lastTimer, { callback, ms, isRepeated })
    callHost('setTimer', lastTimer, ms)
    return lastTimer
  }
const stopTimer = (id) => void timers.delete(id)
const fireTimer = (id) => {
  const timer = timers.get(id)
  if (timer?.isRepeated) callHost('setTimer', id, timer.ms)
  else timers.delete(id)
  timer?.callback()
}

const forward = (...names) => Object.fromEntries(names.map((name) => [name, (...args) => callHost(name, ...args)]))
const nativeModules = {
  PlatformConstants: { getConstants: () => ({}) },
  WebSocketModule: forward('connect', 'send', 'close'),
  Networking: forward('sendRequest', 'abortRequest'),
}

const log = (...args) => callHost('log', args.map((each) => each?.stack ?? String(each)).join(' '))
Object.assign(globalThis, {
  window: globalThis,
  self: globalThis,
  console: { log, warn: log, error: log, assert: (isTrue, ...args) => isTrue || log(...args) },
  RN$Bridgeless: true,
  nativeModuleProxy: nativeModules,
  performance: { now: () => Date.now() },
  queueMicrotask: (callback) => HermesInternal.enqueueJob(callback),
  setImmediate: (callback) => HermesInternal.enqueueJob(callback),
  setTimeout: startTimer(false),
  setInterval: startTimer(true),
  clearTimeout: stopTimer,
  clearInterval: stopTimer,
})

// The last Hermes with a command line is older than these functions, which every supported React Native has.
const base64 = require('base64-js')
globalThis.btoa = (text) => base64.fromByteArray([...text].map((character) => character.charCodeAt(0)))
globalThis.atob = (text) => {
  const padded = text.padEnd(Math.ceil(text.length / 4) * 4, '=')
  return String.fromCharCode(...base64.toByteArray(padded))
}
Object.defineProperty(Array.prototype, 'at', {
  value(index) {
    return this[index < 0 ? this.length + index : index]
  },
})

require('react-native/Libraries/Core/setUpXHR')
// Expo adds this polyfill to each app.
require('web-streams-polyfill/polyfill/es5')
// These classes load lazily, and the client would take a failure to load for one of the network.
void [WebSocket, XMLHttpRequest, fetch]
const events = require('react-native/Libraries/EventEmitter/RCTDeviceEventEmitter').default

// Up to 0.86, React Native takes these classes from a package.
if (globalThis.hasOldSignals) {
  const { AbortController, AbortSignal } = require('abort-controller/dist/abort-controller')
  Object.assign(globalThis, { AbortController, AbortSignal })
}

/** Handles a line from device.ts. */
globalThis.receive = (type, ...args) => {
  if (type === 'timer') fireTimer(...args)
  else if (type === 'run') {
    const [name, input] = args
    const fail = (error) => callHost('finish', { failure: error?.stack ?? String(error) })
    const running = new Promise((resolve) => resolve(globalThis.steps[name](input)))
    running.then((result) => callHost('finish', { result }), fail)
  } else events.emit(type, ...args)
}
