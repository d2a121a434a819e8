#!/usr/bin/env bash
# `@nats-io/kv` creates an entry that shall expire after a second, such as a lock. NATS servers support that from 2.11 on.
# Debian 12 has 2.9.10. The entry is created without an error, and stays for ever: nobody gets the lock again.
# `@nats-io/jetstream` does the same with a message for later (NATS 2.12): the server never sends it to its target.
# For other options that the server is too old for, such as `metadata`, both packages throw an error.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$folder"' EXIT
package=nats-server=2.9.10-1+b3
packages='@nats-io/transport-node@3.4.0 @nats-io/jetstream@3.4.0 @nats-io/kv@3.4.0'
cd "$folder"
apt-get -qq download "$package" 2>/dev/null || { echo "needs Debian 12 with the package $package"; exit 1; }
dpkg -x ./*.deb .
# shellcheck disable=SC2086
npm install --prefix . --silent --ignore-scripts --no-audit --no-fund $packages

cat >test.mjs <<'JS'
import { setTimeout as wait } from 'node:timers/promises'
import { jetstream, jetstreamManager } from '@nats-io/jetstream'
import { Kvm } from '@nats-io/kv'
import { connect } from '@nats-io/transport-node'

const nats = await connect({ servers: process.argv[2] })
const locks = await new Kvm(nats).create('locks', { markerTTL: 1000 })
await locks.create('lock', 'first owner', '1s')

const manager = await jetstreamManager(nats)
await manager.streams.add({ name: 'later', subjects: ['plan', 'due'], allow_msg_schedules: true })
const schedule = { specification: new Date(Date.now() + 1000), target: 'due' }
await jetstream(nats).publish('plan', 'hello', { schedule })

await wait(5000)
console.log(`lock after 5 s: ${(await locks.get('lock'))?.string()}`)
const { subjects } = (await manager.streams.info('later', { subjects_filter: '>' })).state
console.log(`messages after 5 s: ${JSON.stringify(subjects)}`)
const error = await manager.streams.add({ name: 'other', metadata: { a: 'b' } }).catch(({ message }) => message)
console.log(`metadata: ${error}`)
await nats.close()
JS

usr/sbin/nats-server --version
echo "$packages"
usr/sbin/nats-server -a 127.0.0.1 -p -1 -js -sd "$folder/data" --ports_file_dir "$folder" 2>/dev/null &
until url=$(grep -o 'nats://[^"]*' nats-server_*.ports 2>/dev/null); do sleep 0.1; done
output=$(node test.mjs "$url")
echo "$output"
expected="lock after 5 s: first owner
messages after 5 s: {\"plan\":1}
metadata: stream 'metadata' requires server 2.10.0"
[ "$output" = "$expected" ] || { echo 'this has changed'; exit 1; }
