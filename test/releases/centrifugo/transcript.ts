// Turns events into lines that are equal if two servers have behaved alike, such as
// `ann chat:1 subscribed recovered wasRecovering`. README.md lists what is left out.
import type { AppEvent } from './driver.js'

/** The fields whose values each server chooses for itself. Carillon adds its `message_id` to every payload. */
const opaqueFields = new Set(['offset', 'message_id'])

/** An SDK gives a missing field as null, as empty text or as an empty object. */
const isEmpty = (text: string): boolean => ['', 'null', 'false', '{}'].includes(text)

/** Formats the fields of an object in alphabetical order. A field that is true appears as its name. */
const formatFields = (fields: object): string[] =>
  Object.entries(fields)
    .filter(([name]) => !opaqueFields.has(name))
    .map(([name, value]) => [name, formatValue(name, value)] as const)
    .filter(([, text]) => !isEmpty(text))
    .map(([name, text]) => (text === 'true' ? name : `${name}=${text}`))
    .sort()

const formatValue = (name: string, value: unknown): string => {
  // A client's id is random, so only its presence counts.
  if (name === 'client') return `${Boolean(value)}`
  if (Array.isArray(value)) {
    const items = value.map((item) => formatValue('', item))
    return `[${(name === 'clients' ? items.sort() : items).join(' ')}]`
  }
  return typeof value === 'object' && value !== null ? `{${formatFields(value).join(' ')}}` : `${value}`
}

export const formatEvent = ({ channel, type, ...fields }: AppEvent): string =>
  [channel, type, ...formatFields(fields)].filter(Boolean).join(' ')

/** An SDK reports each failed attempt to connect, and the number of attempts depends on time. */
const isNetworkError = ({ type, channel, failure }: AppEvent): boolean =>
  type === 'error' && channel === '' && failure !== undefined

/** These come from calls, so they have no defined order relative to the events that the SDK emits. */
const callTypes = new Set(['getToken', 'getState', 'reply'])

/** The events of one key have a defined order. */
const toOrderKey = ({ channel, type }: AppEvent): string => `${channel} ${callTypes.has(type) ? type : ''}`

/** Returns the lines of an app: those of its connection, and then those of each channel. */
export const formatEvents = (name: string, events: readonly AppEvent[]): string[] =>
  events
    .filter((event) => !isNetworkError(event))
    .sort((a, b) => toOrderKey(a).localeCompare(toOrderKey(b)))
    .map((event) => `${name} ${formatEvent(event)}`)
