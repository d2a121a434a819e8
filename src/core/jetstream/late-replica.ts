import type { Stream } from './port.js'

// A replica may serve a reading before it has all messages: `findings/nats-consumer-misses-confirmed-messages.sh`.

/** Returns the last message that the stream may have deleted. A later one that does not come at once is only late. */
export const deletedUpTo = ({ first, last, messages }: Stream): number => (messages > last - first ? first - 1 : last)

/** True if the leader of the stream certainly has this message. */
export const hasMessage = (stream: Stream, seq: number): boolean => seq > deletedUpTo(stream) && seq <= stream.last
