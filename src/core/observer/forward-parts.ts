import type { NodeId } from '../log/node-id.js'
import { sizeOf } from '../log/store/entry.js'
import type { Publish } from '../protocol.js'
import type { Forward, ForwardId } from './message.js'

/** An observer that waits for the outcome of a publish. */
export class ForwardedPublisher {
  constructor(
    /** The outcome goes back over the link to this node. */
    readonly peer: NodeId,
    readonly id: ForwardId,
  ) {}
}

export const publishOf = (from: NodeId, { observer, number, messages, ack, minCopies }: Forward): Publish => ({
  type: 'publish',
  publisher: new ForwardedPublisher(from, { observer, number }),
  messages,
  ack,
  minCopies,
})

/** Splits a large publish, so that each part fits into a frame. */
export const partsOf = (forward: Forward, frameBytes: number): Forward[] => {
  const parts: Forward[] = []
  let messages: Forward['messages'][number][] = []
  let bytes = 0
  for (const message of forward.messages) {
    const size = sizeOf(message)
    if (messages.length > 0 && bytes + size > frameBytes) {
      parts.push({ ...forward, messages, more: true })
      messages = []
      bytes = 0
    }
    messages.push(message)
    bytes += size
  }
  return [...parts, { ...forward, messages, more: false }]
}

/** Puts the parts together. An observer sends them one after the other, so each has at most one incomplete publish. */
export class ForwardParts {
  readonly #incomplete = new Map<NodeId, Forward>()

  /** The whole publish, once its last part is here. */
  add(from: NodeId, part: Forward): Forward | undefined {
    const first = this.#incomplete.get(from)
    const isNext = first?.observer === part.observer && first.number === part.number
    const forward = isNext ? { ...part, messages: [...first.messages, ...part.messages] } : part
    if (part.more) this.#incomplete.set(from, forward)
    else this.#incomplete.delete(from)
    return part.more ? undefined : forward
  }

  drop(from: NodeId): void {
    this.#incomplete.delete(from)
  }
}
