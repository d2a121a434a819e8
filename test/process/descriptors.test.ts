import { connect, type Socket } from 'node:net'
import { test } from 'tap'
import { Cli } from '../support/cli.js'
import { carillon } from '../support/paths.js'
import { until } from '../support/until.js'

test('a node without free file descriptors reports it once and runs on', async (t) => {
  const program = [process.execPath, carillon]
  const flags = ['start', '--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', '--log-format', 'json']
  const shell = ['-c', 'ulimit -n 256; exec "$@"', 'sh', ...program, ...flags]
  const cli = new Cli(shell, {}, undefined, '/bin/sh')
  t.teardown(() => cli.kill())
  const [, url = ''] = await cli.shows(/"url":"([^"]+)"/, 'stderr')
  const { hostname, port } = new URL(url)
  const sockets: Socket[] = []
  t.teardown(() => {
    for (const socket of sockets) socket.destroy()
  })
  for (let i = 0; i < 300; i++) sockets.push(connect(Number(port), hostname).on('error', () => {}))
  const [line = ''] = await cli.shows(/.*descriptors_exhausted.*/, 'stderr')
  t.match(JSON.parse(line), { level: 50, advice: /ulimit -n/ })
  for (const socket of sockets) socket.destroy()
  const reply = await until('a descriptor is free', () => fetch(`${url}/livez`).catch(() => undefined))
  t.equal(reply.status, 200)
  cli.process.kill('SIGTERM')
  const { code, stderr } = await cli.ended
  t.equal(code, 0)
  t.equal(stderr.match(/descriptors_exhausted/g)?.length, 1)
})
