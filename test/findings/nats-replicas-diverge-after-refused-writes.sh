#!/usr/bin/env bash
# A JetStream stream with three replicas refuses five writes, as duplicates or because their subject is not empty.
# Then one NATS 2.9.10 server is killed and restarted. Its last sequence number is now five higher than on the others,
# so one number names different messages on different replicas. With 2.10.27 and 2.15.1, the replicas agree.
# Output seen, the last sequence number of each replica: "plain 26 26 26", "create 21 21 26", "duplicate 21 21 26".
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

const routes = [0, 1, 2].map((i) => `nats://127.0.0.1:${26252 + i}`)
const start = (i) =>
  spawn('usr/sbin/nats-server', [
    ...['-a', '127.0.0.1', '-p', `${24252 + i}`, '-m', `${28252 + i}`, '-n', `s${i}`, '-js', '-sd', `data${i}`],
    ...['--cluster_name', 'c', '--cluster', routes[i], '--routes', routes.join()],
  ], { stdio: 'ignore' })
const servers = [0, 1, 2].map(start)
process.on('exit', () => servers.forEach((server) => server.kill('SIGKILL')))
const retry = async (act) => {
  for (let i = 0; i < 100; i++) try { return await act() } catch { await wait(300) }
  throw new Error('the servers do not answer')
}

const nats = await retry(() => connect({ servers: '127.0.0.1:24252' }))
const manager = await jetstreamManager(nats, { checkAPI: false, timeout: 1000 })
const client = jetstream(nats)
const kinds = {
  plain: () => ({}),
  create: () => ({ expect: { lastSubjectSequence: 0 } }),
  duplicate: (i) => ({ msgID: `${i}` }),
}
for (const name in kinds)
  await retry(() => manager.streams.add({ name, subjects: [`${name}.*`], num_replicas: 3, duplicate_window: 2e9 }))
for (const [name, optionsOf] of Object.entries(kinds)) {
  for (let i = 0; i < 5; i++) {
    await retry(() => client.publish(`${name}.earlier`, 'x'))
    await Promise.allSettled([0, 1].map(() => client.publish(`${name}.${i}`, 'x', optionsOf(i))))
  }
  for (let i = 0; i < 10; i++) await client.publish(`${name}.later`, 'x', { msgID: `later ${i}` })
}
await wait(1500)
servers[2].kill('SIGKILL')
await once(servers[2], 'exit')
await wait(3000) // longer than the duplicate window
servers[2] = start(2)
await wait(8000)
for (const name in kinds) await retry(() => client.publish(`${name}.later`, 'x'))
await wait(3000)
const states = await Promise.all([0, 1, 2].map((i) => fetch(`http://127.0.0.1:${28252 + i}/jsz?streams=1`).then((r) => r.json())))
for (const name in kinds)
  console.log(name, ...states.map((s) => s.account_details[0].stream_detail.find((each) => each.name === name).state.last_seq))
process.exit()
JS

usr/sbin/nats-server --version
echo "$packages"
output=$(node test.mjs)
echo "$output"
[[ $output == $'plain 26 26 26\ncreate 21 21 26\nduplicate 21 21 26' ]] || { echo 'this has changed'; exit 1; }
