import { readFileSync } from 'node:fs'
import { request } from 'node:https'
import { test } from 'tap'
import { Authority } from '../../support/certificates.js'
import { FakeServer } from '../../support/fake-server.js'
import { readText } from '../../support/paths.js'
import { Site } from '../tryton/site.js'

const proxies = [
  ['nginx', 'nginx.conf'],
  ['haproxy', 'haproxy.cfg'],
] as const

/** The configuration with its lines for HTTPS, as its comments say. */
const withTls = (text: string, folder: string): string =>
  text
    .replace(/^ *(listen|bind) 127\.0\.0\.1:8080;?\n/m, '')
    .replace(/^( *)#(listen|bind|ssl_certificate|ssl_certificate_key) /gm, '$1$2 ')
    .replace('listen 443', 'listen 127.0.0.1:8080')
    .replace('bind :443', 'bind 127.0.0.1:8080')
    .replaceAll(/\/etc\/[a-z]+\/[a-z]+\.(crt|key|pem)/g, `${folder}/proxy.$1`)

const status = (url: string): Promise<number | undefined> =>
  new Promise((resolve, reject) => {
    const asked = request(url, { method: 'POST', rejectUnauthorized: false, agent: false }, (response) => {
      response.resume()
      resolve(response.statusCode)
    })
    asked.on('error', reject)
    asked.end()
  })

for (const [proxy, file] of proxies) {
  for (const [kind, folder] of Object.entries({ Carillon: '', Tryton: '../tryton/proxies/' })) {
    test(`${kind} behind ${proxy} with TLS`, async (t) => {
      const server = await FakeServer.listen(() => ({}))
      t.teardown(() => server.close())
      const site = Site.bare(t)
      const files = new Authority(site.folder, 'ca').issue('issued')
      const [cert, key] = [readFileSync(files.cert, 'utf8'), readFileSync(files.key, 'utf8')]
      site.write('proxy.crt', cert)
      site.write('proxy.key', key)
      site.write('proxy.pem', cert + key)
      const text = readText('test/interop/proxies', folder + file)
      const urls = [server.url, server.url, server.url]
      const url = (await site[proxy](urls, server.url, withTls(text, site.folder))).replace('http:', 'https:')
      for (const path of ['/main/bus', '/main/']) {
        t.equal(await status(url + path), 200, path)
        const { headers } = server.asked.findLast((asked) => asked.path === path) ?? {}
        t.match(
          headers,
          { 'x-forwarded-proto': 'https', 'x-forwarded-for': '127.0.0.1', host: new URL(url).host },
          path,
        )
      }
    })
  }
}
