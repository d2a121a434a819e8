// Decides on which channels a compressed message may refer to the previous one.
import { Glob } from '../../../core/channels/glob.js'
import { isPresenceName } from '../../../core/channels/names.js'
import { parseRetentionRule } from '../../../core/channels/retention-rules.js'
import type { HttpOptions } from '../limits.js'

export type DeltaOptions = Pick<HttpOptions, 'deltaChannels' | 'channelRetention'>

/**
 * The size of a message that refers to the previous one shows how much the two have in common. In an inbox, a stranger
 * could test guesses about the previous message that way. So references are allowed only where each message is a whole
 * state, which is also where they save most, and on the channels that the operator has named.
 */
export class DeltaChannels {
  readonly #named: readonly Glob[]
  readonly #rules: readonly { readonly glob: Glob; readonly kind: string }[]

  constructor({ deltaChannels, channelRetention }: DeltaOptions) {
    this.#named = deltaChannels.map((pattern) => new Glob(pattern))
    this.#rules = channelRetention.flatMap((text) => parseRetentionRule(text) ?? [])
  }

  /** True if such a message may refer to the previous one on its channel, and the next one to it. */
  includes(channel: string, isEphemeral: boolean): boolean {
    if (this.#named.some((glob) => glob.matches(channel))) return true
    // An ephemeral message does not replace the state of its channel, so it can be anything.
    if (isEphemeral) return false
    if (isPresenceName(channel)) return true
    const rule = this.#rules.find(({ glob }) => glob.matches(channel))
    return rule !== undefined && rule.kind !== 'history'
  }
}
