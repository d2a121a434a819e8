export type User = { id: string; name: string }

/** On `chat`, and on `user:ID` of each user that it mentions. */
export type Post = { author: User; text: string; sentAt: number }

/** On `typing`. The node adds who has sent it. */
export type Typing = { isTyping: boolean }

/** What a member of the room `chat` says about itself. */
export type Status = { status: string }

/** On `metric:NAME`. The last value is the current one. */
export type Metric = { label: string; values: number[] }
