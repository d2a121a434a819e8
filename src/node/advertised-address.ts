import type { Options } from '../config/options.js'
import { addressOf, isWildcard } from '../config/validate.js'
import { type Address, formatAddress } from '../runtime/address.js'

/**
 * Returns the name, address and URL that other nodes see. Replaces a wildcard host such as 0.0.0.0 by the peer host.
 */
export const advertisedAddressOf = (
  options: Options,
  client: Address,
  peer: Address | undefined,
): { readonly name: string; readonly address: string; readonly url: string } => {
  const address = options.advertise || (peer ? formatAddress(peer) : '')
  const host = isWildcard(client.host) && address ? addressOf(address).host : client.host
  const scheme = options.tlsCert === '' ? 'http' : 'https'
  const url = options.url || `${scheme}://${formatAddress({ host, port: client.port })}`
  return { name: options.name || address || formatAddress({ host, port: client.port }), address, url }
}
