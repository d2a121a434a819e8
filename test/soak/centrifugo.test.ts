// centrifuge-js through `verify` with all faults.
import { test } from 'tap'
import { verifySdk } from '../interop/centrifugo/verify-sdk.js'
import { chooseCases, chooseMinutes } from './form.js'

const minutes = chooseMinutes(1)
// The position on the silent channel grows old. As the guide advises, a retention rule keeps it valid.
const plan = { ages: { retentionSeconds: 60, channelRetention: ['verify-*-silent=100:24h'] }, tokenSeconds: 20 }

for (const { quorum, seconds } of chooseCases([
  { quorum: 1, seconds: 60 * minutes },
  { quorum: 2, seconds: 60 * Math.max(1, minutes / 4) },
]))
  test(`centrifuge-js loses, repeats and reorders nothing with a quorum of ${quorum}`, (t) =>
    verifySdk(t, { ...plan, seconds, quorum }))
