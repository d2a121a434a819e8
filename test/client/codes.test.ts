import { test } from 'tap'
import { isNodeCode } from '../../src/client/retryable-error.js'
import { statuses } from '../../src/http/errors.js'

test('the client knows every error code of a node', (t) => {
  for (const code of [...Object.keys(statuses), 'internal']) t.ok(isNodeCode(code), code)
  for (const code of [undefined, 404, 'NOT_FOUND', 'invalid_request_error', '']) t.notOk(isNodeCode(code), String(code))
  t.end()
})
