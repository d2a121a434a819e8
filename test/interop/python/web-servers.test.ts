import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { get } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { createInterface } from 'node:readline'
import { pipeline } from 'node:stream'
import { createServer } from 'node:tls'
import { type Test, test } from 'tap'
import { Authority } from '../../support/certificates.js'
import { fromRoot } from '../../support/paths.js'
import { expectStatus } from '../../support/request.js'
import { until } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { source, startSite } from './python.js'

// With the default of a few seconds, a server may close an idle connection just as `fetch` reuses it.
const commands = {
  gunicorn: [
    '--keep-alive',
    '60',
    '--preload',
    '--worker-class',
    'gevent',
    '--workers',
    '2',
    '--bind',
    '127.0.0.1:0',
    'web_apps:wsgi',
  ],
  uvicorn: ['--timeout-keep-alive', '60', '--lifespan', 'off', '--no-access-log', '--port', '0', 'web_apps:asgi'],
}

/** Puts TLS in front of a node, and returns the new URL. */
const addTls = async (t: Test, url: string, files: { cert: string; key: string }): Promise<string> => {
  const server = createServer({ cert: readFileSync(files.cert), key: readFileSync(files.key) }, (socket) =>
    pipeline(socket, connect(Number(new URL(url).port), '127.0.0.1'), socket, () => {}),
  )
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => void server.close())
  return `https://127.0.0.1:${(server.address() as AddressInfo).port}`
}

/** Collects the lines of a stream, without the empty ones that keep it alive. */
const follow = (url: string): string[] => {
  const lines: string[] = []
  get(url, { agent: false }, (input) =>
    createInterface({ input })
      .on('line', (line) => line && lines.push(line))
      .on('error', () => {}),
  ).on('error', () => {})
  return lines
}

for (const [name, args] of Object.entries(commands))
  test(`under ${name}, streams get every message once and in order while nodes are killed`, async (t) => {
    requirePackage('python3-gevent')
    const { cluster, folder, env } = await startSite(t)
    const authority = new Authority(folder, 'ca')
    const files = authority.issue('node', ['127.0.0.1'])
    const SERVERS = (await Promise.all(cluster.urls.map((url) => addTls(t, url, files)))).join(',')
    const server = spawn(requirePackage(name), args, {
      cwd: fromRoot('test/interop/python'),
      env: { ...env, SERVERS, SSL_CERT_FILE: authority.file, PYTHONPATH: source, PYTHONDONTWRITEBYTECODE: '1' },
      detached: true,
    })
    // The negative id names the process group, which includes the workers.
    t.teardown(() => void process.kill(-Number(server.pid), 'SIGKILL'))
    let log = ''
    server.stderr.on('data', (text) => {
      log += text
    })
    const findUrl = (): string | undefined => /(?:at:|on) (http:\S+)/.exec(log)?.[1]
    await until('the web server listens', () => findUrl() !== undefined)

    const streams = Array.from({ length: 12 }, () => follow(`${findUrl()}/events`))
    await until('all streams have subscribed', () => streams.every((lines) => lines.length > 0))
    const publishMany = async (publisher: number): Promise<string[]> => {
      const ids: string[] = []
      for (let i = 0; i < 60; i++) {
        // Two of the three nodes crash, one at a time, so most subscriptions have to move.
        if (publisher === 0 && i === 20) await cluster.nodes[1]?.kill()
        if (publisher === 0 && i === 40) {
          cluster.nodes[1]?.start()
          await cluster.joined()
          await cluster.nodes[2]?.kill()
        }
        ids.push(await (await expectStatus(fetch(`${findUrl()}/${publisher}-${i}`))).text())
      }
      return ids
    }
    const published = await Promise.all([0, 1, 2, 3].map(publishMany))
    await until('all streams have all messages', () => streams.every((lines) => lines.length > 240))

    const [, ...order] = streams[0] ?? []
    t.strictSame(order.toSorted(), published.flat().toSorted(), 'each message once')
    for (const lines of streams) t.strictSame(lines.slice(1), order, 'one order')
    for (const ids of published)
      t.strictSame(
        order.filter((id) => ids.includes(id)),
        ids,
        'the order of a publisher',
      )
    t.notMatch(log, /Traceback/)
  })
