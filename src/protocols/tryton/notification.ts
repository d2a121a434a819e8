/** A notification for a user, or for one client. */
export interface Notification {
  readonly body?: string
  readonly priority: number
  readonly user?: string
  readonly client?: string
}

/** Returns channels with their messages. Clients until 7.4 show those on `user:ID`, and since 7.8 on `notification:ID`. */
export const messagesFor = (title: string, { body, priority, user, client }: Notification): Map<string, object> => {
  const messages = new Map<string, object>()
  messages.set(user ? `user:${user}` : `client:${client}`, {
    type: 'notification',
    title,
    body: body ?? null,
    priority,
  })
  const content = [body ? `${title}\n${body}` : title]
  return user ? messages.set(`notification:${user}`, { type: 'user-notification', count: 1, content }) : messages
}
