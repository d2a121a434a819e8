import { createServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { test } from 'tap'
import { until } from '../../support/until.js'
import { Site } from '../tryton/site.js'
import { hasTrytonFile, proxies, startProxy, startTrytonProxy } from './proxy.js'

const configurations = [
  ...proxies.map((proxy) => ({ proxy, isForTryton: false })),
  ...proxies.filter(hasTrytonFile).map((proxy) => ({ proxy, isForTryton: true })),
]

/** Closes the sending side after the request, as `nc -N` does. */
const publishAndHalfClose = async (url: string): Promise<string> => {
  const { hostname, port } = new URL(url)
  const socket = connect({ host: hostname, port: Number(port), allowHalfOpen: true })
  socket.end('POST /main/bus/publish HTTP/1.1\r\nHost: test\r\nContent-Length: 2\r\n\r\n{}')
  let text = ''
  for await (const bytes of socket) text += bytes
  return text
}

for (const { proxy, isForTryton } of configurations) {
  test(`${proxy}${isForTryton ? ' for Tryton' : ''}: the connection to the node closes when a client leaves`, async (t) => {
    const waiting = new Set<string>()
    const node = createServer(({ url = '' }, response) => {
      if (url?.startsWith('/readyz')) {
        response.end()
        return
      }
      if (url.endsWith('/publish')) {
        setTimeout(() => response.end('published'), 100)
        return
      }
      waiting.add(url)
      response.on('close', () => waiting.delete(url))
      if (url.endsWith('/events')) response.flushHeaders()
    })
    await new Promise<void>((resolve) => node.listen(0, '127.0.0.1', resolve))
    t.teardown(() => {
      node.closeAllConnections()
      node.close()
    })
    const nodeUrl = `http://127.0.0.1:${(node.address() as AddressInfo).port}`
    const [site, nodes] = [Site.bare(t), [nodeUrl, nodeUrl, nodeUrl]]
    const url = await (isForTryton && hasTrytonFile(proxy)
      ? startTrytonProxy(site, proxy, nodes)
      : startProxy(site, proxy, nodes))
    const paths = isForTryton ? ['/main/bus'] : ['/main/bus', '/main/bus/poll', '/main/bus/events']
    for (const path of paths) {
      const client = new AbortController()
      const request = path.endsWith('/events') ? {} : { method: 'POST', body: '{}' }
      fetch(url + path, { ...request, signal: client.signal }).catch(() => {})
      await until(`${path} is at the node`, () => waiting.has(path))
      client.abort()
      await until(`${path} has left the node`, () => !waiting.has(path))
      t.pass(path)
    }
    if (proxy === 'haproxy')
      t.match(await publishAndHalfClose(url), 'published', 'a half-closed client receives the response')
  })
}
