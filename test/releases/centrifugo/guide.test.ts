// Keeps the migration guide's table of differences in step with the stories.
import { test } from 'tap'
import { readDifferenceTopics } from './guide.js'
import { groups } from './stories.js'

test('each allowed difference is a row in the guide, and each row has a story', (t) => {
  const rows = groups.flatMap(({ stories }) => stories).flatMap(({ difference }) => difference?.row ?? [])
  t.strictSame([...new Set(rows)].sort(), readDifferenceTopics().sort())
  t.end()
})
