import { test } from 'tap'
import { didYouMean } from '../../../src/shared/did-you-mean.js'

test('suggests the name that was probably meant', (t) => {
  const names = ['retention-count', 'retention-bytes', 'waiters', 'keys']
  t.equal(didYouMean('retention-coutn', names), '; did you mean retention-count?')
  t.equal(didYouMean('WAITERS', names), '; did you mean waiters?')
  t.equal(didYouMean('kesy', names), '')
  t.equal(didYouMean('key', names), '; did you mean keys?')
  t.equal(didYouMean('x'.repeat(1000), names), '')
  t.end()
})
