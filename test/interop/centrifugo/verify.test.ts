import { test } from 'tap'
import { verifySdk } from './verify-sdk.js'

// A busy machine can stall clients and nodes for longer than a short retention, and the guarantees end there. The soak
// lets messages expire.
const ages = { presenceTimeout: 20 }

test('centrifuge-js passes a short verify with all faults', (t) => verifySdk(t, { seconds: 25, ages, tokenSeconds: 8 }))
