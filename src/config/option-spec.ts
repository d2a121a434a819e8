import type { PeerOptions } from '../backend/mesh/limits.js'
import type { CoreOptions } from '../core/options.js'
import type { HttpOptions } from '../http/limits.js'
import type { Kinds } from './option-types.js'

/** One option of a node. The type, default, checks, flag, variable and documentation come from it. */
export interface Spec {
  readonly kind: keyof Kinds
  readonly default: string | number | boolean | readonly string[]
  readonly min?: number
  readonly max?: number
  readonly choices?: readonly string[]
  /** Shown by --help-all only. */
  readonly advanced?: true
  /** The option may be empty. The node then uses a computed value, or none. */
  readonly blank?: true
  /** Never logged and never a flag, because every user of the machine can read the arguments of a process. */
  readonly secret?: true
  /** The value may contain a password, so error messages do not repeat it. */
  readonly masked?: true
  /** The limit that this option sets. Options in seconds set limits in milliseconds. */
  readonly core?: keyof CoreOptions
  readonly http?: keyof HttpOptions
  readonly peer?: keyof PeerOptions
  /** A running node can apply a new value, or new content of the named file. */
  readonly reload?: true
  readonly help: string
}

export interface Specs {
  readonly [name: string]: Spec
}
