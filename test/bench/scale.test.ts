import { test } from 'tap'
import { measureTraffic } from '../../bench/mesh-traffic.js'
import { longestGap } from '../../bench/scale/watch.js'

test('the longest pause may cross the borders of the measured time', (t) => {
  const moments = [0, 10, 20, 90, 100, 110]
  t.equal(longestGap(moments, 15, 105), 70)
  t.equal(longestGap(moments, 30, 40), 70)
  t.equal(longestGap(moments, 95, 400), 290)
  t.equal(longestGap([], 5, 25), 20)
  t.end()
})

test('the traffic of a mesh is counted alike each time', (t) => {
  const [first, again] = [measureTraffic(3, 5, 100), measureTraffic(3, 5, 100)]
  t.ok(first.frames > 0 && first.bytes > 0)
  t.match(first, { frames: again.frames, bytes: again.bytes, steps: again.steps, idleBytes: again.idleBytes })
  t.end()
})
