// centrifuge-js through `verify` with all faults.
import { test } from 'tap'
import { verifySdk } from '../interop/centrifugo/verify-sdk.js'
import { chooseMinutes } from './form.js'

const minutes = chooseMinutes(1)
// The position on the silent channel grows old. As the guide advises, a retention rule keeps it valid.
const plan = { ages: { retentionSeconds: 60, channelRetention: ['verify-*-silent=100:24h'] }, tokenSeconds: 20 }

test('centrifuge-js loses, repeats and reorders nothing', (t) => verifySdk(t, { ...plan, seconds: 60 * minutes }))
