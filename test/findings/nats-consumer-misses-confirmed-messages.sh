#!/usr/bin/env bash
# A JetStream stream has three replicas, and its leader confirms 20,000 messages while one server is away.
# That server returns. NATS 2.9.10 places new consumers with one replica on it before it has those messages.
# Such a consumer reports fewer pending messages than the stream had confirmed before the consumer was created.
# So `num_pending` cannot tell a reader that it has everything, or that the other messages were deleted.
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
import { once } from 'node:events'
import { setTimeout as wait } from 'node:timers/promises'
import { jetstream, jetstreamManager } from '@nats-io/jetstream'
import { connect } from '@nats-io/transport-node'

const routes = [0, 1, 2].map((i) => `nats://127.0.0.1:${26222 + i}`)
const start = (i) =>
  spawn('usr/sbin/nats-server', [
    ...['-a', '127.0.0.1', '-p', `${24222 + i}`, '-n', `s${i}`, '-js', '-sd', `data${i}`],
    ...['--cluster_name', 'c', '--cluster', routes[i], '--routes', routes.join()],
  ], { stdio: 'ignore' })
const servers = [0, 1, 2].map(start)
process.on('exit', () => servers.forEach((server) => server.kill('SIGKILL')))
const retry = async (act) => {
  for (let i = 0; i < 100; i++) try { return await act() } catch { await wait(300) }
  throw new Error('the servers do not answer')
}

const nats = await retry(() => connect({ servers: '127.0.0.1:24222' }))
const manager = await jetstreamManager(nats, { checkAPI: false, timeout: 1000 })
await retry(() => manager.streams.add({ name: 's', subjects: ['s'], num_replicas: 3 }))
const client = jetstream(nats)
let seen = 'no consumer was behind'
for (let round = 1; round <= 5 && seen.startsWith('no'); round++) {
  servers[2].kill()
  await once(servers[2], 'exit')
  for (let i = 0; i < 40; i++)
    await retry(() => Promise.all(Array.from({ length: 500 }, () => client.publish('s', 'x'.repeat(1000)))))
  const { messages } = (await retry(() => manager.streams.info('s'))).state
  servers[2] = start(2)
  const adding = []
  for (let i = 0; i < 200; i++) {
    const options = { ack_policy: 'none', num_replicas: 1, mem_storage: true, inactive_threshold: 5e9 }
    adding.push(manager.consumers.add('s', options).catch(() => undefined))
    await wait(25)
  }
  const behind = (await Promise.all(adding)).find((info) => info?.num_pending < messages)
  if (behind) seen = `a new consumer has ${behind.num_pending} pending of ${messages} confirmed messages`
}
console.log(seen)
process.exit()
JS

usr/sbin/nats-server --version
echo "$packages"
output=$(node test.mjs)
echo "$output"
[[ $output == 'a new consumer has '* ]] || { echo 'this has changed'; exit 1; }
