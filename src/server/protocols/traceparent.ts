// Validates the `traceparent` of a publish (W3C Trace Context), which is passed on to subscribers together with the
// message.

/**
 * Matches a `traceparent` header (W3C Trace Context): version, trace id, parent id and flags. Version ff and all-zero
 * ids are invalid.
 */
const traceparentPattern = /^(?!ff)([0-9a-f]{2})-((?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/
/** The only trace flag that is kept from later versions of the format. */
const sampledFlag = 1

/** Normalizes a `traceparent` value to the 55 characters of version 00. Returns undefined if the value is malformed. */
export const parseTraceparent = (text: unknown): string | undefined => {
  if (typeof text !== 'string' || text.length < 55) return undefined
  const [, version, ids, flags = '', extraFields] = traceparentPattern.exec(text) ?? []
  if (ids === undefined) return undefined
  if (version === '00') return extraFields === undefined ? text : undefined
  return `00-${ids}-0${Number.parseInt(flags, 16) & sampledFlag}`
}
