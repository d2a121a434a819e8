import { test } from 'tap'
import { verifySdk } from './verify-sdk.js'

test('centrifuge-js passes a short verify with all faults', (t) =>
  verifySdk(t, { seconds: 25, retentionSeconds: 20, tokenSeconds: 8, quorum: 1 }))
