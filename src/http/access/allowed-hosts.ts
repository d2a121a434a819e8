import { isIP } from 'node:net'
import { BusError } from '../../core/errors.js'
import type { HttpOptions } from '../limits.js'

/** Top-level names that nobody can register. Kubernetes and Docker use the last two. */
const privateNames = /\.(?:localhost|local|internal)$/

const nameOf = (host: string): string => host.replace(/:\d*$/, '').toLowerCase()

/** True for IP addresses and for names that cannot belong to a site of somebody else. */
const isSafeHost = (host: string): boolean => {
  const name = nameOf(host)
  return isIP(name.replace(/^\[(.*)\]$/, '$1')) !== 0 || !name.includes('.') || privateNames.test(name)
}

const hostOf = (url: string): string => (URL.canParse(url) ? nameOf(new URL(url).host) : '')

/**
 * The host names for which a node answers without a token. A site can let its name point to a node, and a browser then
 * takes the node for a part of that site (DNS rebinding). The Host header of its requests names the site.
 */
export class AllowedHosts {
  constructor(
    private readonly options: Pick<HttpOptions, 'allowedHosts' | 'corsOrigins'>,

    /** True for the addresses of the nodes, as clients know them. */
    private readonly isNodeAt: (host: string) => boolean,

    /** The bus then needs a token, which pages of other sites do not have. */
    private readonly hasAccessControl: boolean,
  ) {}

  /** For the state of the node. */
  isSafe(host = ''): boolean {
    const { allowedHosts } = this.options
    return (
      isSafeHost(host) ||
      allowedHosts.includes('*') ||
      allowedHosts.includes(nameOf(host).replace(/\.$/, '')) ||
      this.isNodeAt(host)
    )
  }

  /** For the bus, which pages of `--cors-origin` may use anyway. */
  isAllowed(host = ''): boolean {
    const { corsOrigins } = this.options
    if (this.hasAccessControl) return true
    return this.isSafe(host) || corsOrigins.some((origin) => origin === '*' || hostOf(origin) === nameOf(host))
  }

  /** Throws BusError `wrong_host` for a request to the bus under another name. */
  check(host: string | undefined): void {
    if (!this.isAllowed(host)) throw wrongHost(host)
  }
}

export const wrongHost = (host = ''): BusError => {
  const name = nameOf(host).replace(/[^\w.-]/g, '?')
  const advice = `start it with --allow-host ${name} if this name is yours`
  return new BusError('wrong_host', `this node does not answer for the host ${name}: ${advice}`)
}
