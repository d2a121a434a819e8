// Runs each row of `features.ts` at a member of the mesh, an observer, workers and a node on JetStream.
import tap from 'tap'
import type { TokenClaims } from '../../../src/index.js'
import { clientAt, secrets, startWays, type Way } from '../../support/kinds-of-nodes.js'
import { startProcess, type TestProcess } from '../../support/node-processes.js'
import { startNats, urlsOf } from '../jetstream/nats.js'
import { features, options } from './features.js'

const flags = Object.entries(options).flatMap(([name, given]) => {
  const flag = `--${name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`
  return [given].flat().flatMap((value) => (value === true ? flag : [flag, `${value}`]))
})
const jetstream = ['--jetstream', urlsOf(await startNats(tap)), '--auth', 'jwt', ...flags]
const startOnJetStream = async (name: string, more: readonly string[]): Promise<TestProcess> => {
  const node = await startProcess(tap, ['--name', name, ...jetstream, ...more], secrets)
  await node.answers('/readyz', 200)
  return node
}
const [mesh, one, two] = await Promise.all([
  startWays(tap, options, flags),
  // This node has only two messages of a channel in memory, so it serves most reads from the stream.
  startOnJetStream('one', ['--retention-count', '2']),
  startOnJetStream('two', []),
])
const onJetStream = (['ws', 'sse', 'poll'] as const).map((transport, i): Way => {
  return { name: `${transport} on JetStream`, url: (i % 2 ? two : one).url, transport }
})

tap.jobs = 3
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
