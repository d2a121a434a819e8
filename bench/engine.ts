import { type Case, callCase, type Part } from './part.js'
import { Solo } from './solo.js'

const hundred = Array.from({ length: 100 }, (_, i) => `channel-${i}`)
const nameOf = (i: number): string => hundred[i % hundred.length] ?? ''

/** A publish through one engine: accept, deliver, keep and acknowledge it, and evict an older message. */
export const publish: Part = {
  name: 'publish',
  cases: [
    callCase('200 B, 100 channels', () => {
      const solo = new Solo()
      return (i) => solo.publish(nameOf(i))
    }),
    callCase('with a key', () => {
      const solo = new Solo({ keysMax: 10_000 })
      let n = 0
      return (i) => solo.publish(nameOf(i), { key: `key-${n++}`, digest: 'same' })
    }),
  ],
}

const waitingPolls = 1000
const groupSize = 50

/** Publishes to streams with several channels each. The cost of a delivery must not depend on their number. */
const streamsOf = (channels: number): Case =>
  callCase(`publish to ${groupSize} streams of ${channels} channels`, () => {
    const solo = new Solo({ databaseShare: 100 })
    for (let i = 0; i < groupSize; i++) {
      const others = Array.from({ length: channels - 1 }, (_, k) => `other-${(i * 7919 + k) % 10_000}`)
      solo.poll(['news', ...others], 'now', { isStream: true })
    }
    return () => solo.publish('news')
  })

/** A waiting poll and its answer. One message wakes all waitingPolls, or one. */
export const wake: Part = {
  name: 'wake',
  cases: [
    {
      name: `poll and wake, ${waitingPolls} on one channel`,
      prepare: () => {
        const solo = new Solo()
        const channels = ['news']
        return (times) => {
          for (let left = times; left > 0; left -= waitingPolls) {
            for (let i = 0; i < Math.min(left, waitingPolls); i++) solo.poll(channels)
            solo.publish('news')
          }
        }
      },
    },
    callCase(`poll and wake, ${waitingPolls} channels`, () => {
      const solo = new Solo()
      const names = Array.from({ length: waitingPolls }, (_, i) => `channel-${i}`)
      for (const name of names) solo.poll([name])
      let turn = 0
      return () => {
        const name = names[turn++ % waitingPolls] ?? ''
        solo.publish(name)
        return solo.poll([name])
      }
    }),
    streamsOf(1),
    streamsOf(500),
    callCase('poll and cancel', () => {
      const solo = new Solo()
      const channels = ['news']
      return () => solo.cancel(solo.poll(channels))
    }),
    callCase('read 100 of 1000 kept', () => {
      const solo = new Solo()
      for (let i = 0; i < 1000; i++) solo.publish('news')
      return () => solo.poll(['news'], 'earliest', { limit: 100, waitMs: 0 })
    }),
  ],
}
