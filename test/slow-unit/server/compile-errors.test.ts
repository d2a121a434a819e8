// Plants mistakes that would be silent at run time, and checks that the compiler finds each: a misspelt counter or
// gauge would read 0, and an option without a limit would have no effect.
import { test } from 'tap'
import ts from 'typescript'
import { createTypeCheck } from '../../mutation/type-errors.js'
import { fromRoot, readText } from '../../support/paths.js'

const check = createTypeCheck(fromRoot('tsconfig.json'))

const listErrors = (sources: ReadonlyMap<string, string>): string =>
  check(sources)
    .map(({ messageText }) => ts.flattenDiagnosticMessageText(messageText, '\n'))
    .join('\n')

/** Texts of each file in which a name is misspelt. `$` marks the end of the name. */
const places = {
  'core/engine.ts': ['producers_evicted$:', 'memory_bytes$:', 'max_channels$:'],
  'core/results.ts': ['gaps_purged$:'],
  'core/mesh/mesh-log.ts': ['views$:', 'staged_bytes$:'],
  'core/observer/observer-log.ts': ['staged_bytes$:'],
  'core/jetstream/jetstream-log.ts': ['views$:', 'stream_lag$:'],
  'server/admin/metrics.ts': ["'producers_evicted$'", "'webhook_sender$'", "'data_lost$'", '.peer_ca_seconds$'],
  'server/auth/token-authenticator.ts': ['auth_checks$:'],
  'server/cluster/mesh/links.ts': ['peer_frames_sent$:'],
  'server/config/limits.ts': ['core: { maxChannels$:', 'maxClientFrameBytes$:'],
  'server/http/counters.ts': ['http_cut$:'],
  'server/http/push/registry.ts': ['streams_slow$:'],
  'server/node/client-port.ts': ['http_connections$:', '{ capacity_memory$ = 0'],
  'server/node/live-config.ts': ["'peer_ca_seconds$'"],
  'server/node/node.ts': ['failover_shortfall$:', 'state_file_failing$:', 'uptime_seconds$:', 'resident_bytes$:'],
  'server/node/connectors.ts': ['webhook_failing$:'],
  'server/protocols/tryton/authenticator.ts': ['auth_failures$:'],
}

test('a misspelt counter, gauge or limit does not compile', (t) => {
  const mistakes = Object.entries(places).flatMap(([file, texts]) => texts.map((text) => ({ file, text })))
  // Starting the compiler takes long. So all mistakes are checked together, each in a copy beside its file.
  const copies = new Map<string, string>()
  for (const [i, { file, text }] of mistakes.entries()) {
    const changed = readText('src', file).replace(text.replace('$', ''), text.replace('$', `_typo${i}_`))
    copies.set(fromRoot('src', file.replace(/ts$/, `${i}.ts`)), changed)
  }
  const errors = listErrors(copies)
  for (const [i, { file, text }] of mistakes.entries()) t.ok(errors.includes(`_typo${i}_`), `${file}: ${text}`)
  t.end()
})

test('a new option that is connected to nothing does not compile', (t) => {
  const [options, limits] = ['src/server/config/options.ts', 'src/server/config/limits.ts']
  const row = "maxUserChannels: { kind: 'count', default: 1000, help: '' },"
  const sources = new Map([
    [fromRoot(options), readText(options).replace('  maxChannels: {', `${row} $&`)],
    [fromRoot(limits), readText(limits)],
  ])
  t.match(listErrors(sources), /Property 'maxUserChannels' is missing/)
  t.end()
})
