import type { Job } from '../clients/publisher.js'
import type { Run } from '../run.js'
import type { Host } from '../world/incarnation.js'
import type { Attempt } from './model.js'
import { Violation } from './violation.js'

/**
 * Publishes to every node, once all is well again: a message for each shared key, or else one message. The returned
 * function checks, once all are answered, that the nodes agree on the holder of each key.
 */
export const askEveryNode = (run: Run): (() => void) => {
  const { truth, world, keys, channels } = run
  const [publisher] = run.publishers
  if (!publisher) return () => {}
  const ask = (host: Host): Job => {
    const again = keys.map((key) => truth.payload(key.channel, key))
    return publisher.ask(host, again.length > 0 ? again : [truth.payload(channels[0] ?? '')])
  }
  const jobs = world.incarnations.map(({ host }) => ask(host))
  return () => {
    for (const i of keys.keys()) {
      const holders = jobs.flatMap(({ told }) => told[i] ?? [])
      agree(run, holders)
    }
  }
}

/** All nodes name the same message, unless a key may just have expired. */
const agree = (run: Run, holders: readonly Attempt[]): void => {
  const [first] = holders
  const other = holders.find((each) => each !== first)
  if (!first || !other || !holders.every((each) => run.isYoung(each))) return
  throw new Violation('key', `nodes do not agree on the holder of a key: ${first}, or ${other}`)
}
