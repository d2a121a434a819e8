// Combines the subscription tokens of one subscription or publish with the identity of its connection. A subscription
// token grants a few channels, and travels in the body of a request. So a user may open any number of documents, while
// the token in the header stays small.
import { plainName } from '../../../core/channels/names.js'
import type { Identity } from './authenticator.js'

type Claim = 'subscribe' | 'publish'

/**
 * The memory that the permissions of a token take for each byte of its text. The text itself is included, because a
 * waiting poll retains its request.
 */
const heapBytesPerTokenByte = 4

/**
 * What a client may do with its subscription tokens. For each channel, the first token that lists it decides. The
 * connection's own identity decides for all other channels, and for everything that is not about one channel.
 */
export class Grants implements Identity {
  readonly untilMs: number
  /** The memory of the tokens' permissions, which counts against the user's quota. */
  readonly heapBytes: number

  /** `connection.identity` is read at each use, because a WebSocket may replace its token. */
  constructor(
    private readonly tokens: readonly Identity[],
    tokenBytes: number,
    private readonly connection: { readonly identity: Identity },
  ) {
    this.untilMs = Math.min(...tokens.map(({ untilMs }) => untilMs ?? Number.POSITIVE_INFINITY))
    this.heapBytes = heapBytesPerTokenByte * tokenBytes
  }

  get parts(): readonly Identity[] {
    return [...this.tokens, this.connection.identity]
  }

  get user(): string | undefined {
    return this.connection.identity.user
  }

  get readsPatterns(): boolean {
    return this.connection.identity.readsPatterns === true
  }

  /** Returns the identity that decides whether the client may subscribe or publish to this channel. */
  select(claim: Claim, channel: string): Identity {
    const name = plainName(channel)
    return this.tokens.find((token) => token[claim]?.matches(name)) ?? this.connection.identity
  }

  authorizeChannels(channels: readonly string[], tenant: string): readonly string[] {
    for (const channel of channels) this.select('subscribe', channel).authorizeChannels([channel], tenant)
    return channels
  }

  checkPublish(channel: string, tenant: string): void {
    this.select('publish', channel).checkPublish?.(channel, tenant)
  }
}
