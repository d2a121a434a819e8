#!/usr/bin/env bash
# The leader of a stream with three replicas is paused, and the other two NATS 2.15.1 servers elect a new one and confirm
# a message. For some milliseconds after the old leader continues, it still responds to STREAM.MSG.GET as the leader, and
# tells its own clients that the confirmed message does not exist. So even a get that is not direct can be stale.
# Output seen: "the old leader has not found a confirmed message".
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
import { jetstream, jetstreamManager } from '@nats-io/jetstream'
import { connect } from '@nats-io/transport-node'

const routes = [0, 1, 2].map((i) => `nats://127.0.0.1:${26242 + i}`)
const servers = routes.map((route, i) =>
  spawn('usr/sbin/nats-server', [
    ...['-a', '127.0.0.1', '-p', `${24242 + i}`, '-n', `${i}`, '-js', '-sd', `data${i}`],
    ...['--cluster_name', 'c', '--cluster', route, '--routes', routes.join()],
  ], { stdio: 'ignore' }))
process.on('exit', () => servers.forEach((server) => server.kill('SIGKILL')))
const retry = async (act) => {
  for (let i = 0; i < 100; i++) try { return await act() } catch { await wait(300) }
  throw new Error('the servers do not respond')
}

const clients = await Promise.all(servers.map((_, i) => retry(() => connect({ servers: `127.0.0.1:${24242 + i}` }))))
const managers = await Promise.all(clients.map((each) => jetstreamManager(each, { checkAPI: false, timeout: 1000 })))
await retry(() => managers[0].streams.add({ name: 's', subjects: ['s'], num_replicas: 3 }))
let seen = 'every get has found the message'
for (let round = 0; round < 10 && seen.startsWith('every'); round++, await wait(2000)) {
  const leader = await retry(async () => Number((await managers[0].streams.info('s')).cluster.leader.trim()))
  servers[leader].kill('SIGSTOP')
  const { seq } = await retry(() => jetstream(clients[(leader + 1) % 3], { timeout: 1000 }).publish('s', 'x'))
  servers[leader].kill('SIGCONT')
  if ((await managers[leader].streams.getMessage('s', { seq }).catch(() => {})) === null)
    seen = 'the old leader has not found a confirmed message'
}
console.log(seen)
process.exit()
JS

usr/sbin/nats-server --version
echo "$packages"
output=$(node test.mjs)
echo "$output"
[[ $output == 'the old leader'* ]] || { echo 'this has changed'; exit 1; }
