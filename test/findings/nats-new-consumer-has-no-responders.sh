#!/usr/bin/env bash
# A healthy cluster of three NATS 2.15.1 servers confirms a new pull consumer with one replica.
# The first pull, sent on the same connection after that confirmation, sometimes gets status 503 (no responders).
# The same pull succeeds a moment later. So a status in reply to a pull does not mean that the stream has no messages.
# Output seen: "the first pull got 503, the second a message".
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
package=nats-server=2.15.1-1
packages='@nats-io/transport-node@3.4.0 @nats-io/jetstream@3.4.0'
cd "$folder"
# shellcheck disable=SC2016
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror sid main" >sources.list
mkdir -p lists/partial
apt=(apt-get -qq -o "Dir::Etc::SourceList=$folder/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$folder/lists" -o "Dir::Cache=$folder")
{ "${apt[@]}" update && "${apt[@]}" download "$package"; } 2>/dev/null || { echo "needs $package from Debian unstable"; exit 1; }
dpkg -x ./*.deb .
# shellcheck disable=SC2086
npm install --prefix . --silent --ignore-scripts --no-audit --no-fund $packages

cat >test.mjs <<'JS'
import { spawn } from 'node:child_process'
import { setTimeout as wait } from 'node:timers/promises'
import { jetstreamManager } from '@nats-io/jetstream'
import { connect, createInbox } from '@nats-io/transport-node'

const routes = [0, 1, 2].map((i) => `nats://127.0.0.1:${26232 + i}`)
const servers = routes.map((route, i) =>
  spawn(process.argv[2], [
    ...['-a', '127.0.0.1', '-p', `${24232 + i}`, '-n', `s${i}`, '-js', '-sd', `data${i}`],
    ...['--cluster_name', 'c', '--cluster', route, '--routes', routes.join()],
  ], { stdio: 'ignore' }))
process.on('exit', () => servers.forEach((server) => server.kill('SIGKILL')))
const retry = async (act) => {
  for (let i = 0; i < 100; i++) try { return await act() } catch { await wait(300) }
  throw new Error('the servers do not answer')
}

const nats = await retry(() => connect({ servers: '127.0.0.1:24232' }))
const manager = await jetstreamManager(nats, { checkAPI: false })
await retry(() => manager.streams.add({ name: 's', subjects: ['s'], num_replicas: 3 }))
await retry(() => nats.request('s', 'x'))
await wait(1000)
const pull = (name) =>
  new Promise((resolve) => {
    const reply = createInbox()
    const callback = (error, message) => resolve(error?.message ?? (message.headers?.code || 'a message'))
    nats.subscribe(reply, { max: 1, timeout: 1000, callback })
    nats.publish(`$JS.API.CONSUMER.MSG.NEXT.s.${name}`, '{"batch":1,"no_wait":true}', { reply })
  })
const endMs = Date.now() + 90_000
const read = async () => {
  while (Date.now() < endMs) {
    const { name } = await manager.consumers.add('s', { ack_policy: 'none', num_replicas: 1, mem_storage: true })
    if ((await pull(name)) === 503) return `the first pull got 503, the second ${await pull(await wait(200, name))}`
    await manager.consumers.delete('s', name)
  }
  return 'no pull got 503'
}
console.log(await Promise.race(Array.from({ length: 6 }, read)))
process.exit()
JS

servers=(usr/*bin/nats-server)
"${servers[0]}" --version
echo "$packages"
output=$(node test.mjs "${servers[0]}")
echo "$output"
[[ $output == 'the first pull got 503, the second a message' ]] || { echo 'this has changed'; exit 1; }
