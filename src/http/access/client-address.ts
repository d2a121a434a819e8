import type { IncomingHttpHeaders } from 'node:http'
import { isIPv6 } from 'node:net'
import { bareAddress, Networks } from '../../runtime/address.js'
import type { HttpOptions } from '../limits.js'

/** Where a request comes from. */
export interface Origin {
  readonly headers: IncomingHttpHeaders
  /** The address of the socket. */
  readonly address: string
}

/** The proxies whose X-Forwarded-For counts. Options name their addresses or their number. */
export class TrustedProxies {
  /** The option that `#networks` was created from. It may change. */
  #named: readonly string[] = []
  #networks = new Networks([])

  constructor(private readonly options: Pick<HttpOptions, 'trustedProxies' | 'proxyCount'>) {}

  has(address: string): boolean {
    const { trustedProxies, proxyCount } = this.options
    if (this.#named !== trustedProxies) this.#networks = new Networks(trustedProxies)
    this.#named = trustedProxies
    return proxyCount > 0 || this.#networks.has(address)
  }

  /**
   * Returns the address of the client, for rate limits, logs and trytond alike. Each proxy adds the address of its client
   * to the end of X-Forwarded-For. Entries before those of trusted proxies may be made up.
   */
  clientOf({ headers, address }: Origin): string {
    const own = bareAddress(address)
    const forwarded = headers['x-forwarded-for']
    if (forwarded === undefined || !this.has(own)) return own
    const hops = String(forwarded).split(',').map(bareAddress)
    const { proxyCount } = this.options
    // With fewer entries than proxies, the client came in behind the first proxy.
    if (proxyCount > 0) return (hops.at(-proxyCount) ?? hops[0]) || own
    let client = own
    for (let hop = hops.pop(); hop; hop = hops.pop()) {
      client = hop
      if (!this.#networks.has(hop)) break
    }
    return client
  }
}

/** Returns the first 64 bits of an IPv6 address: one customer has all addresses that begin so, and can change among them. */
export const customerOf = (address: string): string => {
  if (!address.includes(':') || !isIPv6(address)) return address
  const [head = '', tail] = address.split('::')
  const groups = head === '' ? [] : head.split(':')
  const missing = tail === undefined ? 0 : 8 - groups.length - (tail === '' ? 0 : tail.split(':').length)
  const all = [...groups, ...new Array<string>(Math.max(0, missing)).fill('0'), ...(tail ? tail.split(':') : [])]
  return all.slice(0, 4).join(':')
}

const forwarding = ['x-forwarded-for', 'forwarded', 'via', 'x-real-ip'] as const

/** True if the request says that it has passed a proxy. */
export const isForwarded = (headers: IncomingHttpHeaders): boolean =>
  forwarding.some((name) => headers[name] !== undefined)
