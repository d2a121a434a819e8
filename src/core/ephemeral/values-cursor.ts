// The position of a subscriber among the remembered ephemeral messages. It is a version vector: for each node that has
// accepted such messages, the serial number up to which the subscriber has them. So it is valid at every node, and
// needs no clock. Its text has `~`, the short id and the number in base 36 for each node, as in `~Kx4a_72s~nodeB71c`.
import { valuesSeparator } from '../../shared/values-separator.js'
import type { NodeId } from '../log/node-id.js'
import type { EphemeralMessage } from '../peer-messages.js'

/** The length of a node's short id, which is the random part of its id. */
export const originLength = 6

export const valuesCursorLimits = {
  /** A longer text is cut off, which only makes its subscriber get messages again. */
  maxLength: 4096,
  /**
   * How many nodes a cursor still lists although this node remembers none of their messages. The subscriber's next poll
   * may reach a node that does.
   */
  maxForeign: 8,
}

export const toOrigin = (id: NodeId): string => id.slice(-originLength)

type Numbered = Pick<EphemeralMessage, 'origin' | 'serial'>

export class ValuesCursor {
  /** The serial numbers by origin, the most recently advanced last. */
  readonly #serials = new Map<string, number>()

  /** Reads a cursor's text. An invalid part counts as missing. */
  constructor(text: string) {
    for (const [, origin = '', serial = ''] of text.matchAll(/~([\w-]{6})([\da-z]{1,10})/g))
      this.#serials.set(origin, Number.parseInt(serial, 36))
  }

  covers({ origin, serial }: Numbered): boolean {
    return serial <= (this.#serials.get(origin) ?? 0)
  }

  advance(messages: Iterable<Numbered>): this {
    for (const message of messages) {
      if (this.covers(message)) continue
      const { origin, serial } = message
      this.#serials.delete(origin)
      this.#serials.set(origin, serial)
    }
    return this
  }

  /** Forgets the origins that are not in `live`, except the latest few. Otherwise each restart would lengthen it. */
  prune(live: Pick<ReadonlySet<string>, 'has'>): this {
    const foreign = [...this.#serials.keys()].filter((origin) => !live.has(origin))
    for (const origin of foreign.slice(0, -valuesCursorLimits.maxForeign)) this.#serials.delete(origin)
    return this
  }

  toString(): string {
    return [...this.#serials].map(([origin, serial]) => valuesSeparator + origin + serial.toString(36)).join('')
  }
}
