#!/usr/bin/env bash
# Two concurrent publishes to a JetStream stream expect the same last sequence number of their subject.
# With three replicas, NATS 2.9.10 confirms both. With one replica, it refuses the second, as a compare-and-set should.
# Fixed in 2.9.21: https://github.com/nats-io/nats-server/issues/4320. Debian 12 ships 2.9.10.
# Output seen: "most winners with 1 replica: 1, with 3 replicas: 2".
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
package=nats-server=2.9.10-1+b3
packages='@nats-io/transport-node@3.4.0 @nats-io/jetstream@3.4.0'
cd "$folder"
apt-get -qq download "$package" 2>/dev/null || { echo "needs Debian 12 with the package $package"; exit 1; }
dpkg -x ./*.deb .
# shellcheck disable=SC2086
npm install --prefix . --silent --ignore-scripts --no-audit --no-fund $packages

cat >test.mjs <<'JS'
import { spawn } from 'node:child_process'
import { setTimeout as wait } from 'node:timers/promises'
import { jetstream, jetstreamManager } from '@nats-io/jetstream'
import { connect } from '@nats-io/transport-node'

const routes = [0, 1, 2].map((i) => `nats://127.0.0.1:${26242 + i}`)
const start = (i) =>
  spawn('usr/sbin/nats-server', [
    ...['-a', '127.0.0.1', '-p', `${24242 + i}`, '-n', `s${i}`, '-js', '-sd', `data${i}`],
    ...['--cluster_name', 'c', '--cluster', routes[i], '--routes', routes.join()],
  ], { stdio: 'ignore' })
const servers = [0, 1, 2].map(start)
process.on('exit', () => servers.forEach((server) => server.kill('SIGKILL')))
const retry = async (act) => {
  for (let i = 0; i < 100; i++) try { return await act() } catch { await wait(300) }
  throw new Error('the servers do not answer')
}

const nats = await retry(() => connect({ servers: '127.0.0.1:24242' }))
const manager = await jetstreamManager(nats, { checkAPI: false, timeout: 1000 })
await retry(() => manager.streams.add({ name: 's', subjects: ['s'], num_replicas: 3 }))
const client = jetstream(nats)
await retry(() => manager.streams.add({ name: 'single', subjects: ['single'], num_replicas: 1 }))
const countWinners = async (subject) => {
  let most = 0
  for (let round = 0; round < 100; round++) {
    const { seq } = await retry(() => client.publish(subject, 'first'))
    const write = (text) => client.publish(subject, text, { expect: { lastSubjectSequence: seq } })
    const results = await Promise.allSettled([write('a'), write('b')])
    most = Math.max(most, results.filter(({ status }) => status === 'fulfilled').length)
  }
  return most
}
console.log(`most winners with 1 replica: ${await countWinners('single')}, with 3 replicas: ${await countWinners('s')}`)
process.exit()
JS

usr/sbin/nats-server --version
echo "$packages"
output=$(node test.mjs)
echo "$output"
[[ $output == 'most winners with 1 replica: 1, with 3 replicas: 2' ]] || { echo 'this has changed'; exit 1; }
