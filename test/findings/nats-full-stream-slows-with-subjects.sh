#!/usr/bin/env bash
# A JetStream stream in a file has reached its size limit, so each new message removes the oldest one.
# NATS 2.9.10 then searches the following messages, one by one, for the next one with the same subject.
# So a publish takes many times the CPU time if the messages have a thousand subjects instead of one.
# A benchmark that ends before the stream is full does not show it.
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
import { readFileSync } from 'node:fs'
import { setTimeout as wait } from 'node:timers/promises'
import { jetstreamManager } from '@nats-io/jetstream'
import { connect } from '@nats-io/transport-node'

const server = spawn('usr/sbin/nats-server', ['-a', '127.0.0.1', '-p', '24232', '-js', '-sd', 'data'], { stdio: 'ignore' })
process.on('exit', () => server.kill('SIGKILL'))
let nats
for (let i = 0; i < 100 && !nats; i++) nats = await connect({ servers: '127.0.0.1:24232' }).catch(() => wait(200))
const manager = await jetstreamManager(nats)
const cpuMicroseconds = () => {
  const fields = readFileSync(`/proc/${server.pid}/stat`, 'utf8').split(') ')[1].split(' ')
  return (Number(fields[11]) + Number(fields[12])) * 10_000
}

const costs = []
for (const subjects of [1, 1000]) {
  const name = `s${subjects}`
  await manager.streams.add({ name, subjects: [`${name}.*`], max_bytes: 16 * 2 ** 20 })
  const publish = async (count) => {
    const before = cpuMicroseconds()
    for (let i = 1; i <= count; i++)
      if (i % 500 > 0) nats.publish(`${name}.${i % subjects}`, 'x'.repeat(200))
      else await nats.request(`${name}.${i % subjects}`, 'x'.repeat(200), { timeout: 60_000 })
    return Math.round((cpuMicroseconds() - before) / count)
  }
  const filling = await publish(60_000)
  await publish(15_000)
  const full = await publish(20_000)
  costs.push(full)
  console.log(`subjects: ${subjects}; ${filling} µs a message while the stream fills, ${full} µs when it is full`)
}
console.log(costs[1] > 5 * costs[0] ? 'many subjects cost over five times as much' : 'the cost is similar')
process.exit()
JS

usr/sbin/nats-server --version
echo "$packages"
output=$(node test.mjs)
echo "$output"
[[ $output == *'over five times'* ]] || { echo 'this has changed'; exit 1; }
