import tap, { test } from 'tap'
import { mint, secret } from '../../support/auth-server.js'
import { startNode } from '../../support/test-nodes.js'
import { launch } from '../browser/view.js'
import { Site } from '../tryton/site.js'
import { http2Proxies, httpsFor, openHttp2Page, startProxy } from './proxy.js'

/** A proxy resets an HTTP/2 stream when the node breaks it off. Chromium then drops what the page has not read yet. */
const streams = 30

/** A script for the page. It opens the streams, and returns how each of them ends. */
const script = `Promise.all(Array.from({ length: ${streams} }, () => new Promise((resolve) => {
  const source = new EventSource('/main/bus/events?channel=a')
  const end = (how) => {
    source.close()
    resolve(how)
  }
  let hasBegun = false
  source.addEventListener('position', () => (hasBegun = true))
  source.addEventListener('end', ({ data }) => end(JSON.parse(data).error.code))
  source.onerror = () => end(hasBegun ? 'no end event' : 'never open')
})))`

const browser = await launch(tap)

for (const proxy of http2Proxies) {
  test(`behind ${proxy} with HTTP/2, every page gets \`end\` when its token expires`, async (t) => {
    const node = await startNode(t, { auth: 'jwt', jwtSecret: secret, jwtLeeway: 0 })
    const site = Site.bare(t)
    const url = (await startProxy(site, proxy, [node.url, node.url, node.url], httpsFor(site))).replace('http', 'https')
    const page = await openHttp2Page(t, browser, url)
    // The browser has started, so the streams have the whole life of the token to open.
    await page
      .context()
      .addCookies([{ name: 'carillon', value: await mint({ subscribe: ['a'] }, { expires: 5 }), url }])
    t.strictSame(await page.evaluate(script), Array(streams).fill('unauthorized'))
  })
}
