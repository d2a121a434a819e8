// The limits of history reads on JetStream.

export const historyLimits = {
  /**
   * The maximum number of concurrent page fetches from NATS for one tenant. Each user can have at most one fetch in
   * flight.
   */
  pages: 4,
  /**
   * The longest time that a subscriber waits while old messages are fetched from NATS, provided that the fetch has made
   * progress. The subscriber then gets the messages found so far, and a cursor from which to continue.
   */
  sliceMs: 1000,
  /**
   * A history read is ended if no page has arrived from NATS for this long. The timeout is short enough for the node to
   * respond before the client library's own timeout.
   */
  waitMs: 3000,
  /**
   * The maximum size, in bytes, of the messages that a `last:N` read may collect while it searches the JetStream
   * stream.
   */
  maxBufferedBytes: 4 * 2 ** 20,
  /**
   * A `from=last` read first searches the newest `first` messages of the JetStream stream. It then searches earlier
   * windows, each `growth` times as large as the previous window.
   */
  window: { first: 64, growth: 4 },
}
