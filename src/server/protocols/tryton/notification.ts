// Builds the bus messages that make Tryton's clients show a notification.

/** A Tryton notification, addressed to a user or to one of the user's client programs. */
export interface Notification {
  readonly body?: string
  readonly priority: number
  readonly user?: string
  readonly client?: string
}

/**
 * Returns the message to publish on each channel. Tryton clients up to 7.4 read notifications on `user:ID`, and from
 * 7.8 on `notification:ID`.
 */
export const toNotificationMessages = (
  title: string,
  { body, priority, user, client }: Notification,
): Map<string, object> => {
  const messages = new Map<string, object>()
  messages.set(user ? `user:${user}` : `client:${client}`, {
    type: 'notification',
    title,
    body: body ?? null,
    priority,
  })
  if (user) {
    const content = [body ? `${title}\n${body}` : title]
    messages.set(`notification:${user}`, { type: 'user-notification', count: 1, content })
  }
  return messages
}
