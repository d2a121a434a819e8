export type User = { id: string; name: string }

/** On `chat`, and on `user:ID` of each user that it mentions. */
export type Post = { author: User; text: string; sentAt: number }

/** On `typing:ID`. */
export type Typing = { name: string; isTyping: boolean }

/** On `metric:NAME`. The last value is the current one. */
export type Metric = { label: string; values: number[] }
