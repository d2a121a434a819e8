import { readFileSync } from 'node:fs'
import { Asset, documentOf } from './html.js'

/** Reads a file that the build has put into `dist`. */
const read = (name: string): string => readFileSync(new URL(`../../${name}`, import.meta.url), 'utf8')

const once = (make: () => Asset): (() => Asset) => {
  let made: Asset | undefined
  return () => {
    made ??= make()
    return made
  }
}

/** The status page. It may connect to other nodes, and uses them when its own node dies. */
export const page = once(() =>
  documentOf({
    title: 'Carillon',
    style: read('page/page.css'),
    body: read('page/page.html'),
    script: read('page/page.js'),
    connects: 'http: https:',
  }),
)

const exampleFor = (body: string): Asset =>
  documentOf({
    title: 'Carillon: live chat',
    style: read('page/example.css'),
    body,
    script: read('page/example.js'),
    connects: 'http: https:',
  })

/** A chat at two nodes, with its source to copy. */
export const example = once(() => exampleFor(read('page/example.html')))

/** The same page with buttons that stop nodes. */
export const trialExample = once(() => exampleFor(read('page/example.html').replace('<main>', '<main class="trial">')))

/** Pages of every origin may load it. */
const scriptHeaders = [
  ...['Content-Type', 'text/javascript; charset=utf-8', 'Cache-Control', 'no-cache', 'Vary', 'Accept-Encoding'],
  ...['Access-Control-Allow-Origin', '*', 'Cross-Origin-Resource-Policy', 'cross-origin'],
]

/** The client library for pages. */
export const client = once(() => new Asset(read('client/carillon.js'), scriptHeaders))

/** One stream for all tabs of a page, beside the client library. */
export const tabs = once(() => new Asset(read('client/tabs.js'), scriptHeaders))
