#!/usr/bin/env bash
# A JetStream stream is created, the server restarts, the stream is edited, and the server restarts again.
# NATS 2.9.10 then reports the time of the first restart as the stream's creation time.
# So `created` cannot tell a client whether a stream was deleted and created again.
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
import { jetstreamManager } from '@nats-io/jetstream'
import { connect } from '@nats-io/transport-node'

/** Starts the server, runs `act`, and stops the server. Returns the creation time of the stream. */
const run = async (act) => {
  const server = spawn('usr/sbin/nats-server', ['-a', '127.0.0.1', '-p', '24222', '-js', '-sd', 'data'], { stdio: 'ignore' })
  try {
    let nats
    for (let i = 0; i < 100 && !nats; i++) nats = await connect({ servers: '127.0.0.1:24222' }).catch(() => wait(100))
    const { created } = await act((await jetstreamManager(nats)).streams)
    await nats.close()
    return created
  } finally {
    server.kill()
    await once(server, 'exit')
  }
}
const first = await run((streams) => streams.add({ name: 's', subjects: ['s'] }))
await run((streams) => streams.update('s', { max_msgs: 1000 }))
const last = await run((streams) => streams.info('s'))
console.log(first === last ? 'the time is the same' : `the creation time was ${first}, and is now ${last}`)
JS

usr/sbin/nats-server --version
echo "$packages"
output=$(node test.mjs)
echo "$output"
[[ $output == 'the creation time was '* ]] || { echo 'this has changed'; exit 1; }
