// Protects a node without access control from DNS rebinding, by checking the `Host` header of requests.
import { isIP } from 'node:net'
import { NodeError } from '../../../shared/errors.js'
import type { HttpOptions } from '../limits.js'

/** Top-level domains that nobody can register publicly. Kubernetes and Docker use `.local` and `.internal`. */
const privateNames = /\.(?:localhost|local|internal)$/

const parseHostName = (host: string): string => host.replace(/:\d*$/, '').toLowerCase()

/**
 * True for a `Host` that an attacker cannot own: an IP address, a name without a dot, or a name in a private domain.
 */
const isSafeHost = (host: string): boolean => {
  const name = parseHostName(host)
  const withoutBrackets = name.replace(/^\[(.*)\]$/, '$1')
  const isAddress = isIP(withoutBrackets) !== 0
  return isAddress || !name.includes('.') || privateNames.test(name)
}

const hostOf = (url: string): string => (URL.canParse(url) ? parseHostName(new URL(url).host) : '')

/**
 * Decides for which host names a node serves requests without a token. In a DNS rebinding attack, a foreign site points
 * its own name at the node, so that browsers treat the node as part of that site. The `Host` header of such requests
 * still names the foreign site.
 */
export class AllowedHosts {
  constructor(
    private readonly options: Pick<HttpOptions, 'allowHost' | 'corsOrigins'>,

    /** Returns true if some node of this cluster serves clients at this host and port. */
    private readonly isNodeAt: (host: string) => boolean,

    /**
     * True if requests need a token. The `Host` header then need not be checked, because an attacker's page has no
     * token.
     */
    private readonly hasAccessControl: boolean,
  ) {}

  /**
   * True if requests with this `Host` may read the node's status and metrics: an attacker cannot own the name, or
   * `--allow-host` lists it, or it is the address of a node of this cluster.
   */
  isSafe(host = ''): boolean {
    const { allowHost } = this.options
    return (
      isSafeHost(host) ||
      allowHost.includes('*') ||
      allowHost.includes(parseHostName(host).replace(/\.$/, '')) ||
      this.isNodeAt(host)
    )
  }

  /**
   * True if requests with this `Host` may publish and subscribe. The hosts named in `--cors-origin` are allowed too,
   * because their pages are already trusted to use the node.
   */
  isAllowed(host = ''): boolean {
    const { corsOrigins } = this.options
    if (this.hasAccessControl || this.isSafe(host)) return true
    return corsOrigins.some((origin) => origin === '*' || hostOf(origin) === parseHostName(host))
  }

  /** Throws NodeError `wrong_host` if a request to publish or subscribe has a `Host` that is not allowed. */
  check(host: string | undefined): void {
    if (!this.isAllowed(host)) throw wrongHost(host)
  }
}

/** Creates the error for a `Host` that is not allowed. Unusual characters of the name are shown as `?`. */
export const wrongHost = (host = ''): NodeError => {
  const name = parseHostName(host).replace(/[^\w.-]/g, '?')
  const advice = `start it with --allow-host ${name} if this name is yours`
  return new NodeError('wrong_host', `this node does not serve the host ${name}: ${advice}`)
}
