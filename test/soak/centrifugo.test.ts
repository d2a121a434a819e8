// centrifuge-js through 20 minutes of `verify` with all faults, and through a quarter of that with a quorum.
// `CARILLON_SOAK_MINUTES` sets another duration.
import { test } from 'tap'
import { verifySdk } from '../interop/centrifugo/verify-sdk.js'

const seconds = 60 * Number(process.env['CARILLON_SOAK_MINUTES'] ?? 20)
const plan = { retentionSeconds: 60, tokenSeconds: 20 }

test('without a quorum', (t) => verifySdk(t, { ...plan, seconds, quorum: 1 }))

test('with a majority quorum', (t) => verifySdk(t, { ...plan, seconds: seconds / 4, quorum: 2 }))
