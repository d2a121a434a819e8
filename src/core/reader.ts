/** What all requests of one connection take together. The core counts it. */
export interface Account {
  subscriptions: number
}

/** A request or stream that waits for messages. The core stores its subscription in `subscription`. */
export interface Subscriber {
  subscription?: object | undefined
  /** Of its connection. Without one, no limit per connection applies. */
  readonly account?: Account
  /** Size of its request line and headers, which stay in memory while it waits. */
  readonly headBytes?: number
  /** All subscribers of one subject share a part of the limits. */
  readonly identity?: { readonly subject?: string | undefined } | undefined
}

/** Other channels for an open stream. It costs as much as it changes, however many channels the stream has. */
export interface Resubscribe {
  readonly type: 'resubscribe'
  readonly subscriber: Subscriber
  /** The stream may have some of them already. */
  readonly add: readonly string[]
  readonly remove: readonly string[]
}
