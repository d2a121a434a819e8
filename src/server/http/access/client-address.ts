// Finds the address of the real client behind trusted proxies, for limits and for the log.

import type { IncomingHttpHeaders } from 'node:http'
import { isIPv6 } from 'node:net'
import { bareAddress, Networks } from '../../runtime/address.js'
import type { HttpOptions } from '../limits.js'
import type { AuthRequest } from './authenticator.js'

/** The proxies whose `X-Forwarded-For` is trusted. The options give either their addresses or their number. */
export class TrustedProxies {
  /**
   * The value of `trustProxy` from which `#networks` was built. Comparing it with the current value detects a
   * configuration reload.
   */
  #named: readonly string[] = []
  #networks = new Networks([])

  constructor(private readonly options: Pick<HttpOptions, 'trustProxy' | 'proxyHops'>) {}

  /**
   * True if this address is a trusted proxy. With `proxyHops`, every request comes through a proxy, so every address is
   * trusted. The parsed networks are rebuilt if a reload has changed `trustProxy`.
   */
  has(address: string): boolean {
    const { trustProxy, proxyHops } = this.options
    if (this.#named !== trustProxy) this.#networks = new Networks(trustProxy)
    this.#named = trustProxy
    return proxyHops > 0 || this.#networks.has(address)
  }

  /**
   * Returns the address of the real client, for rate limits, the log and the Tryton server. Each proxy appends the
   * address from which it got the request to `X-Forwarded-For`. The list is read from its end, because only the entries
   * added by trusted proxies cannot be forged.
   */
  clientOf({ headers, address }: Pick<AuthRequest, 'headers' | 'address'>): string {
    const socketAddress = bareAddress(address)
    const forwarded = headers['x-forwarded-for']
    if (forwarded === undefined || !this.has(socketAddress)) return socketAddress

    const hops = String(forwarded).split(',').map(bareAddress)
    const { proxyHops } = this.options
    // If the list has fewer entries than there are proxies, the client has bypassed the outermost proxy, and the first
    // entry is its address.
    if (proxyHops > 0) return (hops.at(-proxyHops) ?? hops[0]) || socketAddress

    // Otherwise the client is the last address in the list that is not a trusted proxy.
    let client = socketAddress
    for (let hop = hops.pop(); hop; hop = hops.pop()) {
      client = hop
      if (!this.#networks.has(hop)) break
    }
    return client
  }
}

/**
 * Returns the key under which an address is counted in limits. For IPv6 that is its first 64 bits, because one customer
 * owns that whole prefix and can switch among its addresses.
 */
export const addressKey = (address: string): string => {
  if (!address.includes(':') || !isIPv6(address)) return address
  const [head = '', tail] = address.split('::')
  const leading = head ? head.split(':') : []
  const trailing = tail ? tail.split(':') : []
  // An address has eight groups of 16 bits, and `::` stands for those that are zero.
  const omitted = tail === undefined ? 0 : 8 - leading.length - trailing.length
  const all = [...leading, ...new Array<string>(omitted).fill('0'), ...trailing]
  return all.slice(0, 4).join(':')
}

const forwarding = ['x-forwarded-for', 'forwarded', 'via', 'x-real-ip'] as const

/** True if the request has a header that proxies add, such as `X-Forwarded-For` or `Via`. */
export const isForwarded = (headers: IncomingHttpHeaders): boolean =>
  forwarding.some((name) => headers[name] !== undefined)
