// Checks the fast path of delivery: each response of `DirectPush` must equal the one that the general path builds from
// all channels of the subscriber. Importing this file turns the comparison on for the whole process. A difference fails
// the subscriber's request.
import { deepStrictEqual } from 'node:assert'
import { DirectPush } from '../../../src/core/delivery/direct-push.js'

export const directPushDiffers = 'the direct push differs from the general path'

const { build } = DirectPush.prototype

DirectPush.prototype.build = function (channel) {
  const direct = build.call(this, channel)
  const { builder, before } = this
  const { work } = builder.context.results
  for (const subscription of direct ? channel.subscribers : []) {
    const { isPush, channels } = subscription
    const general = isPush
      ? [...builder.buildPages(subscription, channels, before)]
      : builder.buildForPoll(subscription, channels, before)
    deepStrictEqual([direct], general, directPushDiffers)
  }
  builder.context.results.work = work
  return direct
}
