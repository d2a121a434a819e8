// Checks the two values that become part of a chat's channel names.

/** The longest chat id, which leaves room for the rest of a channel's name. */
export const maxChatIdLength = 100

export const isChatId = (id: unknown): id is string =>
  typeof id === 'string' && id.length <= maxChatIdLength && /^[\w.-]+$/.test(id)

/** Returns a user's id as text. Throws TypeError for `ann:b`, whose channels the permission of `ann` would cover. */
export const checkUser = (user: unknown): string => {
  if (typeof user === 'number') return `${user}`
  if (typeof user === 'string' && /^[^:*]+$/.test(user)) return user
  throw new TypeError('user must be a number, or a string without : and *: encode it')
}
