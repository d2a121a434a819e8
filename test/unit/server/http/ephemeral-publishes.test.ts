// What the client port makes of a publish that is ephemeral: its sender, its number and its time to live.
import { test } from 'tap'
import { joinNames } from '../../../../src/core/channels/names.js'
import { ephemeralLimits } from '../../../../src/core/ephemeral/limits.js'
import type { NewMessage } from '../../../../src/core/log/record.js'
import { EphemeralPublishes } from '../../../../src/server/http/ephemeral-publishes.js'
import { compare } from '../../../support/compare.js'

const connection = {}
const createProcess = () => new EphemeralPublishes({ channelRetention: ['pos:log=10', 'pos:*=ephemeral:30s'] })

const convert = (fields: Partial<NewMessage>, isEphemeral = false, memoryPrincipal?: string, at = createProcess()) => {
  const message = { tenant: 'main', channel: 'pos:1', head: '', tail: '"n":1}', ...fields }
  return at.convert([message], 1, { isEphemeral, connection, memoryPrincipal })?.[0]
}

test('a rule applies to its own channels, and limits the time to live', (t) => {
  t.equal(convert({ channel: 'pos:log' }), undefined)
  t.strictSame(
    [{}, { ttlMs: 1000 }, { ttlMs: 60_000 }, { channel: 'a' }].map((fields) => convert(fields, true)?.ttlMs),
    [30_000, 1000, 30_000, ephemeralLimits.defaultTtlMs],
  )
  t.end()
})

test('a key is accepted only under a rule, and a producer counts only if the client asks for an ephemeral message', (t) => {
  const dedupKey = { user: '', key: 'k', digest: 1 }
  t.ok(convert({ dedupKey }))
  t.throws(() => convert({ channel: 'a', dedupKey }, true), /leave out the key/)
  const numbered = { dedupKey: { user: '', key: 'producer' }, number: 7 }
  t.equal(convert(numbered, true)?.sequence, 7)
  t.equal(convert(numbered)?.producer, convert({})?.producer)
  t.not(convert(numbered, true, 'ann')?.producer, convert(numbered, true, 'bob')?.producer)
  t.end()
})

test('a mix of both kinds of channel is refused, and so is a number of replicas', (t) => {
  t.throws(() => convert({ channel: joinNames(['pos:1', 'pos:log']) }), /only some of these channels/)
  const source = { isEphemeral: true, connection, memoryPrincipal: undefined }
  t.throws(() => createProcess().convert([], 2, source), /leave out min_replicas/)
  t.end()
})

test('processes number a sender alike, although one of them has started before the host slept', (t) => {
  const nowMs = Date.now()
  const sleptMs = 3_600_000
  for (const wallMs of [nowMs + sleptMs, nowMs - sleptMs]) {
    const clock = t.capture(Date, 'now', () => wallMs)
    const sequence = convert({})?.sequence ?? 0
    clock.restore()
    compare(t, Math.abs(sequence / 1000 - wallMs), '<=', 1)
  }
  t.end()
})
