import { isIPv6 } from 'node:net'
import type { Identity } from '../api/authenticator.js'

/** Returns the first 64 bits of an IPv6 address: one customer has all addresses that begin so, and can change among them. */
export const customerOf = (address: string): string => {
  if (!address.includes(':') || !isIPv6(address)) return address
  const [head = '', tail] = address.split('::')
  const groups = head === '' ? [] : head.split(':')
  const missing = tail === undefined ? 0 : 8 - groups.length - (tail === '' ? 0 : tail.split(':').length)
  const all = [...groups, ...new Array<string>(Math.max(0, missing)).fill('0'), ...(tail ? tail.split(':') : [])]
  return all.slice(0, 4).join(':')
}

/** Returns the name of a client in the rate limit: the subject of its token, or else its address. */
export const clientNameOf = ({ subject }: Identity, address: string): string =>
  subject === undefined ? customerOf(address) : `subject ${subject}`
