export type User = { id: string; name: string }

/** Published to `chat`, and to the `user:ID` channel of each mentioned user. */
export type Post = { author: User; text: string; sentAt: number }

/** Published to `typing`. The node adds the sender. */
export type Typing = { isTyping: boolean }

/** A member's status in the room `chat`. */
export type Status = { status: string }

/** Published to `metric:NAME`. The last element of `values` is the current value. */
export type Metric = { label: string; values: number[] }

export interface Channels {
  chat: Post
  typing: Typing
  [user: `user:${string}`]: Post
  [metric: `metric:${string}`]: Metric
}
