// The advice that a node gives when a peer refuses it.
import { test } from 'tap'
import { describeCloseCode, isResponse } from '../../../../../src/server/cluster/wire/peer-error.js'

test('an untrusted certificate is reported with the options to check', (t) => {
  for (const code of [
    'UNABLE_TO_VERIFY_LEAF_SIGNATURE',
    'SELF_SIGNED_CERT_IN_CHAIN',
    'ERR_TLS_CERT_ALTNAME_INVALID',
    'ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED',
  ]) {
    t.ok(isResponse(code))
    t.match(describeCloseCode(code), /--peer-ca/)
  }
  t.end()
})
