// Checks that every node accepts publishes after the faults have ended, and that all nodes agree on each dedup key.
import type { Job } from '../clients/publisher.js'
import type { Run } from '../run.js'
import type { Host } from '../world/incarnation.js'
import type { Attempt } from './model.js'
import { Violation } from './violation.js'

/**
 * Publishes at every node: one message for each shared key, or a single message if there are no such keys. Call the
 * returned function after all responses have arrived. It checks that all nodes name the same message for each key.
 */
export const publishAtEveryNode = (run: Run): (() => void) => {
  const { model, world, keys, channels } = run
  const [publisher] = run.publishers
  if (!publisher) return () => {}
  const publishAt = (host: Host): Job => {
    const again = keys.map((key) => model.createPayload(key.channel, key))
    return publisher.publishAt(host, again.length > 0 ? again : [model.createPayload(channels[0] ?? '')])
  }
  const jobs = world.incarnations.map(({ host }) => publishAt(host))
  return () => {
    for (const i of keys.keys()) {
      const holders = jobs.flatMap(({ storedAs }) => storedAs[i] ?? [])
      checkAgreement(run, holders)
    }
  }
}

/** Checks that all nodes name the same message, unless the key may just have expired. */
const checkAgreement = (run: Run, holders: readonly Attempt[]): void => {
  const [first] = holders
  const other = holders.find((each) => each !== first)
  if (!first || !other || !holders.every((each) => run.isYoung(each))) return
  throw new Violation('wrong deduplication', `nodes name different messages for one key: ${first}, or ${other}`)
}
