// Which nodes may have a state file.
import { test } from 'tap'
import { resolveOptions } from '../../../../src/server/config/validate.js'

test('only a member accepts --state-file', (t) => {
  for (const given of [{ observe: ['127.0.0.1:1'] }, { jetstream: 'nats://127.0.0.1:1' }])
    t.throws(() => resolveOptions({ ...given, stateFile: 'state' }), /--state-file\) must be removed/)
  t.end()
})
