import tap, { test } from 'tap'
import { verifySdk } from './verify-sdk.js'

const timeout = 300_000

tap.setTimeout(timeout)

test('centrifuge-js passes a short verify with all faults', { timeout }, (t) =>
  verifySdk(t, { seconds: 25, retentionSeconds: 20, tokenSeconds: 8, quorum: 1 }),
)
