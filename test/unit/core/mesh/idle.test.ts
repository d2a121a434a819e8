import { test } from 'tap'
import { coreDefaults } from '../../../../src/core/options.js'
import { ScriptedNetwork } from '../../../support/scripted-network.js'

const { heartbeatMs } = coreDefaults

test('an idle member wakes up only for its heartbeats, until a peer falls silent', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b', 'c'], { quorum: 2 })
  if (!a || !b) throw new Error('the nodes have not started')
  const wakesBetweenBeats = (): boolean => {
    const offsets = Array.from({ length: 20 }, () => {
      net.pass(50)
      return a.engine.wakeAt % heartbeatMs
    })
    return offsets.some((offsetMs) => offsetMs !== 0)
  }
  net.pass(2000)
  t.notOk(wakesBetweenBeats())
  net.cut(a, b)
  t.ok(wakesBetweenBeats())
  t.end()
})
