import { fingerprintOf } from '../auth/keys.js'
import type { Secrets } from '../auth/secrets.js'
import type { Status } from '../core/protocol.js'
import { type CertificateEnd, certificateEnds, certificateWarnings } from '../runtime/tls.js'

/** The status of an engine, with what its node knows about its own configuration. */
export interface NodeStatus extends Status {
  /** Faults of the configuration, in plain words with a remedy. */
  readonly warnings?: readonly string[]
  /** Names the secret that this node proves to other nodes, without revealing it. */
  readonly secretFingerprint?: string
}

const fingerprintLength = 6

/** Looks at the secrets and certificates that a node uses at present. */
export class SelfCheck {
  #ends: readonly CertificateEnd[] = []
  #fingerprint: string | undefined
  #files: ReadonlyMap<string, string> = new Map()

  /** Takes on what was read at the start or at a reload. Returns the files whose content has changed. */
  renew({ secrets: [first], tls, files = new Map() }: Secrets): readonly string[] {
    if (tls) this.#ends = certificateEnds(tls)
    this.#fingerprint = first && fingerprintOf(first).slice(0, fingerprintLength)
    const changed = [...files].filter(([file, digest]) => this.#files.get(file) !== digest).map(([file]) => file)
    this.#files = files
    return changed
  }

  warnings(nowMs: number): readonly string[] {
    return certificateWarnings(this.#ends, nowMs)
  }

  /** Adds to the status of the engine. `others` are warnings of the backend. */
  complete(status: Status, others: readonly string[], nowMs: number): NodeStatus {
    const warnings = [...others, ...this.warnings(nowMs)]
    const seconds = this.#ends.map(({ option, endMs }) => [gauges[option], Math.round((endMs - nowMs) / 1000)])
    return {
      ...status,
      gauges: { ...status.gauges, ...Object.fromEntries(seconds) },
      ...(warnings.length > 0 && { warnings }),
      ...(this.#fingerprint && { secretFingerprint: this.#fingerprint }),
    }
  }
}

const gauges = { '--tls-cert': 'tls_cert_seconds', '--peer-ca': 'peer_ca_seconds' } as const
