// How long a node waits for NATS before it repeats a request. A server that stops or hands over its leadership drops
// requests without an error. As in TCP (RFC 6298), the time follows the observed latency and doubles with each repeat,
// so that a NATS which is merely slow does not get every request twice.

export const retransmissionLimits = { minMs: 250, latencies: 4 }

export class RetransmissionTimeout {
  ms = retransmissionLimits.minMs

  observe(latencyMs: number): void {
    this.ms = Math.max(retransmissionLimits.minMs, retransmissionLimits.latencies * latencyMs)
  }

  double(): void {
    this.ms *= 2
  }
}
