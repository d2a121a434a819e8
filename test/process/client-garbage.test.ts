// The garbage of a publisher. It needs a process of its own, whose heap holds nothing else.
import { execFileSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { test } from 'tap'
import { compare } from '../support/compare.js'

test('a confirmed publish leaves nothing in the old generation, also after a backlog', (t) => {
  const script = fileURLToPath(new URL('./client-garbage-child.js', import.meta.url))
  const bytes = Number(execFileSync(process.execPath, [script], { encoding: 'utf8' }))
  compare(t, bytes, '<', 50, `${bytes} bytes for a message of 500`)
  t.end()
})
