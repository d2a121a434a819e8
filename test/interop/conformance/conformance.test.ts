// Runs each row of `features.ts` at a member of the mesh, an observer, workers and a node on JetStream.
import tap from 'tap'
import type { TokenClaims } from '../../../src/index.js'
import { clientAt, jwtSecret, startWays, type Way } from '../../support/kinds-of-nodes.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNats, urlsOf } from '../jetstream/nats.js'
import { features, options } from './features.js'

tap.setTimeout(600_000)

const flags = Object.entries(options).flatMap(([name, given]) => {
  const flag = `--${name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`
  return [given].flat().flatMap((value) => (value === true ? flag : [flag, `${value}`]))
})
const mesh = await startWays(tap, options, flags)

// The first node has only two messages of a channel in memory, so it serves most reads from the stream.
const jetstream = { ...options, retentionCount: 2, jetstream: urlsOf(await startNats(tap)), auth: 'jwt', jwtSecret }
const [one, two] = [
  await startNode(tap, { ...jetstream, name: 'one' }),
  await startNode(tap, { ...jetstream, name: 'two', retentionCount: options.retentionCount }),
]
await until('the nodes on JetStream are ready', () => one.ready && two.ready, 120_000)
const onJetStream = (['ws', 'sse', 'poll'] as const).map((transport, i): Way => {
  return { name: `${transport} on JetStream`, url: (i % 2 ? two : one).url, transport }
})

tap.jobs = 4
for (const [row, [feature, check]] of Object.entries(features).entries())
  tap.test(feature, (t) => {
    t.jobs = mesh.length + onJetStream.length
    for (const ways of [mesh, onJetStream])
      for (const [i, way] of ways.entries())
        t.test(way.name, (t) => {
          const elsewhere = [...ways.slice(i), ...ways].find(({ url }) => url !== way.url) as Way
          const at = (name: string): string => `${row} by ${way.name}:${name}`
          const client = (claims: TokenClaims, other = way) => clientAt(t, other, claims)
          const bus = client({ publish: at('*'), subscribe: at('*'), patterns: true })
          return check(t, { way, elsewhere, isJetStream: ways === onJetStream, at, bus, client })
        })
    t.end()
  })
