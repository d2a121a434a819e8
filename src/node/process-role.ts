import { setTimeout as sleep } from 'node:timers/promises'

/**
 * One of several processes that make up a node (`--workers`). The member is a node as usual, but serves no clients. Each
 * worker follows it as an observer, and shares the client port with the other workers.
 */
export type ProcessRole =
  | { readonly part: 'member'; readonly processes: number }
  | {
      readonly part: 'worker'
      readonly processes: number
      /** Peer address of the member on this machine. */
      readonly member: string
    }

/** How long a worker leaves all clients to the others while it is not ready. */
export const workerPatienceMs = 5000

const lookMs = 20

/** Resolves when the condition holds, or after `limitMs`. */
export const isTrue = async (condition: () => boolean, limitMs: number): Promise<void> => {
  const untilMs = performance.now() + limitMs
  while (!condition() && performance.now() < untilMs) await sleep(lookMs)
}
