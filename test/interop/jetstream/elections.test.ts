import { test } from 'tap'
import { verifyUnderElections } from './elections.js'

test('verify finds nothing wrong while the leader of a stream is killed', (t) =>
  verifyUnderElections(t, 15, ['--rate', '50']))
