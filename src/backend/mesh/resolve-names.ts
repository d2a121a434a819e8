import { lookup } from 'node:dns/promises'
import { isIP } from 'node:net'
import { parseAddress } from '../../runtime/address.js'

/** Resolves a host name to all its IP addresses. */
export type Resolve = (host: string) => Promise<readonly string[]>

export const resolveHost: Resolve = async (host) => {
  const found = await lookup(host, { all: true })
  return [...new Set(found.map(({ address }) => address))]
}

/** True if the host of this address is a name, which may stand for several nodes. */
export const isNamed = (address: string): boolean => isIP(parseAddress(address)?.host ?? '') === 0

interface NameResolverOptions {
  readonly everyMs: number
  readonly resolve: Resolve
  /** Called after each lookup. An unknown name has no IP addresses. */
  found(address: string, ips: readonly string[]): void
}

/** Looks up the names in `--join` at regular intervals. One name may stand for all nodes of a cluster. */
export class NameResolver {
  readonly #options: NameResolverOptions
  readonly #unresolved = new Set<string>()
  #timer: NodeJS.Timeout | undefined

  constructor(options: NameResolverOptions) {
    this.#options = options
  }

  /** True until each name has been looked up once. */
  get isUndecided(): boolean {
    return this.#unresolved.size > 0
  }

  /** Starts the lookups. Returns the addresses that need none. */
  begin(addresses: readonly string[]): readonly string[] {
    const names = addresses.filter(isNamed)
    for (const name of names) this.#unresolved.add(name)
    if (names.length > 0) this.#timer ??= setInterval(() => this.#lookUpAll(names), this.#options.everyMs)
    this.#lookUpAll(names)
    return addresses.filter((address) => !names.includes(address))
  }

  close(): void {
    clearInterval(this.#timer)
  }

  #lookUpAll(names: readonly string[]): void {
    for (const name of names) void this.#lookUp(name)
  }

  async #lookUp(address: string): Promise<void> {
    const { resolve, found } = this.#options
    const ips = await resolve(parseAddress(address)?.host ?? '').catch(() => [])
    this.#unresolved.delete(address)
    found(address, ips)
  }
}
