import { readFileSync } from 'node:fs'
import type { Browser, Page } from 'playwright-core'
import type { Test } from 'tap'
import { Authority } from '../../support/certificates.js'
import { readText } from '../../support/paths.js'
import { openPage } from '../browser/view.js'
import type { Site } from '../tryton/site.js'

export const proxies = ['nginx', 'haproxy', 'caddy', 'traefik'] as const

export type ProxyName = (typeof proxies)[number]

/** These speak HTTP/2 to browsers as soon as they have a certificate. */
export const http2Proxies = ['caddy', 'traefik'] as const

const files = { nginx: 'nginx.conf', haproxy: 'haproxy.cfg' } as const

/** Changes each file of a configuration. */
export type Edit = (text: string) => string

/** Starts a proxy before three nodes, as docs/operations/load-balancing.md configures it. Returns its URL. */
export const startProxy = (
  site: Site,
  proxy: ProxyName,
  nodes: readonly string[],
  edit: Edit = (text) => text,
): Promise<string> => {
  const read = (file: string): string => edit(readText('docs/deploy', file))
  if (proxy === 'caddy') return site.caddy(nodes, read('Caddyfile'))
  if (proxy === 'traefik') return site.traefik(nodes, read('traefik-routes.yml'), read('traefik.yml'))
  return site[proxy](nodes, nodes[0] ?? '', read(files[proxy]))
}

/** True if docs/integrations/tryton.md has a configuration of its own for this proxy. */
export const hasTrytonFile = (proxy: ProxyName): proxy is keyof typeof files => proxy in files

/** The same as `startProxy`, as docs/integrations/tryton.md configures it. The first node also acts as trytond. */
export const startTrytonProxy = (
  site: Site,
  proxy: keyof typeof files,
  nodes: readonly string[],
  edit: Edit = (text) => text,
): Promise<string> => site[proxy](nodes, nodes[0] ?? '', edit(readText(`docs/deploy/tryton-${files[proxy]}`)))

/** Gives the site a certificate. Returns the edit that turns on HTTPS, as the comments of the configurations say. */
export const httpsFor = (site: Site): Edit => {
  const issued = new Authority(site.folder, 'ca').issue('issued')
  const [cert, key] = [readFileSync(issued.cert, 'utf8'), readFileSync(issued.key, 'utf8')]
  site.write('proxy.crt', cert)
  site.write('proxy.key', key)
  site.write('proxy.pem', cert + key)
  return (text) =>
    text
      .replace(/^ *(listen|bind) 127\.0\.0\.1:8080.*\n/m, '')
      .replace(/^( *)#(listen |bind |ssl_certificate|http: |tls:| {2}certificates:)/gm, '$1$2')
      .replace('listen 443', 'listen 127.0.0.1:8080')
      .replace('bind :443', 'bind 127.0.0.1:8080')
      // A real site gets its certificate from Caddy.
      .replace(':8080 {\n', `https://127.0.0.1:8080 {\n\ttls ${issued.cert} ${issued.key}\n`)
      .replaceAll(/\/etc\/[a-z]+\/[a-z]+\.(crt|key|pem)/g, `${site.folder}/proxy.$1`)
}

/** Opens an empty page of the proxy's origin in Chromium. Checks that it has HTTP/2. */
export const openHttp2Page = async (t: Test, browser: Browser, url: string): Promise<Page> => {
  const page = await openPage(t, browser, { ignoreHTTPSErrors: true })
  await page.goto(`${url}/livez`)
  t.equal(await page.evaluate("performance.getEntriesByType('navigation')[0].nextHopProtocol"), 'h2', 'HTTP/2')
  return page
}
