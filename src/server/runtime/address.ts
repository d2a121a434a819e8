// Parses and normalizes `host:port` texts and IP addresses.
import { BlockList, isIP, isIPv4, isIPv6, SocketAddress } from 'node:net'

export interface Address {
  readonly host: string
  readonly port: number
}

/** The length of the longest `host:port` text: a DNS name of the maximum length, brackets, a colon and a port. */
const maxAddress = 262

/** Parses `host:port` or `[::1]:port`. Returns undefined for any other text. */
export const parseAddress = (text: string): Address | undefined => {
  const match = /^(?:\[([0-9a-f:.]+(?:%[\w.-]+)?)\]|([\w.-]+)):(\d{1,5})$/i.exec(text)
  const host = match?.[1] ?? match?.[2]
  const port = Number(match?.[3])
  const isValid = host !== undefined && port <= 65_535 && text.length <= maxAddress
  return isValid ? { host, port } : undefined
}

export const formatAddress = ({ host, port }: Address): string =>
  host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`

/** True if the host names this machine's loopback interface, also as an IPv4-mapped address like `::ffff:127.0.0.1`. */
export const isLoopback = (host: string): boolean => {
  if (host === 'localhost' || host === '::1') return true
  const v4 = host.replace(/^::ffff:/i, '')
  return isIPv4(v4) && v4.startsWith('127.')
}

/** Returns an IPv4-mapped IPv6 address such as `::ffff:192.0.2.1` as IPv4. Other text is returned unchanged. */
export const plainAddress = (address: string): string => {
  const v4 = address.replace(/^::ffff:/i, '')
  return isIPv4(v4) ? v4 : address
}

/** Removes the port, brackets and quotes that proxies add to an address. */
const stripPortAndBrackets = (text: string): string => {
  const bare = text.replace(/^"(.*)"$/, '$1')
  if (isIP(bare) > 0) return bare
  return bare.replace(/:\d{0,5}$/, '').replace(/^\[(.*)\]$/, '$1')
}

/** Returns an address in canonical form, without port, brackets and zone. Other text is returned unchanged. */
export const bareAddress = (text: string): string => {
  const trimmed = text.trim()
  if (isIPv4(trimmed)) return trimmed
  const address = stripPortAndBrackets(trimmed)
  if (!isIPv6(address)) return isIPv4(address) ? address : trimmed
  const [withoutZone = ''] = address.split('%')
  return plainAddress(new SocketAddress({ address: withoutZone, family: 'ipv6' }).address)
}

const familyOf = (address: string): 'ipv4' | 'ipv6' => (isIPv4(address) ? 'ipv4' : 'ipv6')

/** True if the text is an IP address, or a network in CIDR notation such as 10.0.0.0/8. */
export const isNetwork = (text: string): boolean => {
  const [address = '', prefix, ...more] = text.split('/')
  if (isIP(address) === 0 || more.length > 0) return false
  if (prefix === undefined) return true
  const bits = isIPv4(address) ? 32 : 128
  return /^\d{1,3}$/.test(prefix) && Number(prefix) <= bits
}

/** A set of IP addresses and networks in CIDR notation. */
export class Networks {
  readonly #list = new BlockList()
  readonly isEmpty: boolean

  constructor(networks: readonly string[]) {
    this.isEmpty = networks.length === 0
    for (const each of networks) {
      const [written = '', prefix] = each.split('/')
      const address = prefix === undefined ? bareAddress(written) : written
      if (prefix === undefined) this.#list.addAddress(address, familyOf(address))
      else this.#list.addSubnet(address, Number(prefix), familyOf(address))
    }
  }

  /** True if the IP address lies in one of the networks. Returns false if the text is not an IP address. */
  has(address: string): boolean {
    const plain = plainAddress(address)
    if (this.isEmpty || isIP(plain) === 0) return false
    return this.#list.check(plain, familyOf(plain))
  }
}
