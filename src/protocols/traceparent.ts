/** Version, trace, parent and flags (W3C Trace Context). Version ff and ids of only zeros are invalid. */
const form = /^(?!ff)([0-9a-f]{2})-((?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16})-([0-9a-f]{2})(-.*)?$/
const sampled = 1

/**
 * Returns the trace of a message, as 55 characters of version 00. A malformed trace is ignored. Of
 * later versions, only the part that version 00 defines is used.
 */
export const traceparentOf = (text: unknown): string | undefined => {
  if (typeof text !== 'string' || text.length < 55) return undefined
  const [, version, ids, flags = '', more] = form.exec(text) ?? []
  if (ids === undefined) return undefined
  if (version === '00') return more === undefined ? text : undefined
  return `00-${ids}-0${Number.parseInt(flags, 16) & sampled}`
}
