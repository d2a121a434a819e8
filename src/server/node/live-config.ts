// The options and secrets that are in effect at a running node, and the values derived from them. A reload replaces
// them atomically.

import type { GaugeName, GaugeValues } from '../../core/metric-names.js'
import type { SharedSettings } from '../../core/peer-messages.js'
import { computeFingerprint, RemoteKeys } from '../auth/keys.js'
import type { Secrets } from '../auth/secrets.js'
import type { Options } from '../config/options.js'
import { withholdsPeerPort } from '../config/peer-port.js'
import { digestSettings } from '../config/shared-settings.js'
import { clock } from '../runtime/clock.js'
import { type CertificateEnd, certificateEnds, certificateWarnings } from '../runtime/tls.js'

const fingerprintLength = 6

const gaugeNames = { '--tls-cert': 'tls_cert_seconds', '--peer-ca': 'peer_ca_seconds' } as const

export class LiveConfig {
  /**
   * The secrets that authenticate peers. A node that admits only its own workers uses its `localSecret`. The transport
   * keeps a reference to this array, so it is changed in place.
   */
  readonly peerSecrets: Uint8Array[] = []
  secrets: Secrets = { secrets: [], apiKeys: [] }
  #certificateEnds: readonly CertificateEnd[] = []
  #settings: { readonly checksAccess: boolean; readonly digests: SharedSettings } | undefined

  constructor(
    public options: Options,
    secrets: Secrets,
    private readonly onKeysFetched = (): void => {},
  ) {
    this.replace(options, secrets)
  }

  /** Puts a checked configuration into effect, and returns the names of the secret files that have changed. */
  replace(options: Options, secrets: Secrets): string[] {
    const changed = [...(secrets.files ?? [])].filter(([file, text]) => this.secrets.files?.get(file) !== text)
    const fetchedKeys = this.remoteKeys?.known
    this.options = options
    this.secrets = secrets
    this.#settings = undefined
    const { localSecret } = secrets
    const accepted = localSecret && withholdsPeerPort(options) ? [localSecret] : secrets.secrets
    this.peerSecrets.splice(0, this.peerSecrets.length, ...accepted)
    this.#certificateEnds = secrets.tls ? certificateEnds(secrets.tls) : []
    this.remoteKeys?.adopt(fetchedKeys)
    if (this.remoteKeys) this.remoteKeys.onNewKeySet = this.onKeysFetched
    return changed.map(([file]) => file)
  }

  get remoteKeys(): RemoteKeys | undefined {
    const { jwt } = this.secrets
    return jwt instanceof RemoteKeys ? jwt : undefined
  }

  get secretFingerprint(): string | undefined {
    const [secret] = this.secrets.secrets
    return secret && computeFingerprint(secret).slice(0, fingerprintLength)
  }

  /** One warning for each certificate that expires soon. */
  get warnings(): readonly string[] {
    return certificateWarnings(this.#certificateEnds, clock.now().wall)
  }

  /** The seconds until each certificate expires. */
  get gauges(): GaugeValues {
    const secondsUntil = (ms: number): number => Math.round((ms - clock.now().wall) / 1000)
    const gauges: { [Name in GaugeName]?: number } = {}
    for (const { option, endMs } of this.#certificateEnds) gauges[gaugeNames[option]] = secondsUntil(endMs)
    return gauges
  }

  /**
   * Returns the hashes of the settings that all nodes must share. They are cached, because the monitor asks every
   * second, and the list of revoked tokens may be megabytes long.
   */
  digest(checksAccess: boolean): SharedSettings {
    if (this.#settings?.checksAccess !== checksAccess)
      this.#settings = { checksAccess, digests: digestSettings(this.options, this.secrets, checksAccess) }
    return this.#settings.digests
  }
}
