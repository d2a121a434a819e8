// The static files that a node serves: the status page, the example page, the client library and the API description.
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import type { IncomingHttpHeaders } from 'node:http'
import { gzipSync } from 'node:zlib'
import type { ByteString } from '../../shared/byte-string.js'
import { headerList } from '../http/response.js'

/** A response of an admin route. */
export interface AdminResponse {
  /** The HTTP status code. Default: 200. */
  readonly status?: number
  readonly headers: readonly string[]
  readonly body: ByteString
}

const digest = (text: string): string => createHash('sha256').update(text).digest('base64')

/**
 * Returns a Content Security Policy that allows only the page's own script and style, so that a channel name or message
 * can never run as code. Connections to other hosts are allowed, because the page fails over to another node when its
 * own node crashes.
 */
const createSecurityPolicy = (style: string, script: string): string =>
  [
    "default-src 'none'",
    `style-src 'sha256-${digest(style)}'`,
    `script-src 'sha256-${digest(script)}'`,
    "connect-src 'self' http: https: ws: wss:",
    'img-src data:',
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
    "trusted-types 'none'",
  ].join('; ')

const bell =
  "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'%3E%3Cpath fill='%232f6fd6' d='M8 1a5 5 0 0 0-5 5v4l-1.5 2h13L13 10V6a5 5 0 0 0-5-5zM6 13a2 2 0 0 0 4 0z'/%3E%3C/svg%3E"

const renderHtml = (title: string, style: string, body: string, script: string): string => `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<link rel="icon" href="${bell}">
<title>${title}</title>
<style>${style}</style>
</head>
<body>
${body.trim()}
<script>${script}</script>
</body>
</html>
`

/** True if an `If-None-Match` header lists this weak ETag. The prefix `W/` is ignored on both sides. */
const matchesEtag = (etag: string, header = ''): boolean =>
  header.split(',').some((item) => item.trim().replace(/^W\//, '') === etag.slice(2))

/** True if an `Accept-Encoding` header lists gzip, unless it refuses it with the weight `q=0`. */
const acceptsGzip = (header = ''): boolean =>
  header.split(',').some((item) => {
    const [name = '', weight = ''] = item
      .trim()
      .toLowerCase()
      .split(/\s*;\s*/)
    return name === 'gzip' && !/^q=0(?:\.0*)?$/.test(weight)
  })

/** A static file that is served from memory, with an ETag. It is compressed only once. */
export class Asset {
  readonly etag: string
  readonly #text: ByteString
  readonly #gzip: ByteString
  readonly #headers: readonly string[]

  constructor(text: string, headers: readonly string[]) {
    this.#text = Buffer.from(text).toString('latin1')
    this.#gzip = gzipSync(text, { level: 9 }).toString('latin1')
    // The ETag is weak, because the compressed and the uncompressed response share it.
    this.etag = `W/"${digest(text).slice(0, 22)}"`
    this.#headers = [...headers, 'X-Content-Type-Options', 'nosniff']
  }

  /**
   * Returns the response with the file, or 304 if the request's `If-None-Match` shows that the client already has it.
   */
  createResponse(headers: IncomingHttpHeaders): AdminResponse {
    const tagged = [...this.#headers, 'ETag', this.etag]
    if (matchesEtag(this.etag, headers['if-none-match'])) return { status: 304, headers: tagged, body: '' }
    return this.#encode(tagged, headers)
  }

  /**
   * Returns an HTTP response that contains this static file but no ETag, for use where the response must not be cached.
   */
  createUncachedResponse(headers: IncomingHttpHeaders): AdminResponse {
    return this.#encode(this.#headers, headers)
  }

  /** Returns the file with these headers, compressed if the request accepts gzip. */
  #encode(headers: readonly string[], request: IncomingHttpHeaders): AdminResponse {
    if (!acceptsGzip(request['accept-encoding'])) return { headers, body: this.#text }
    return { headers: [...headers, 'Content-Encoding', 'gzip'], body: this.#gzip }
  }
}

/** Reads a file that the build has put into `dist`. An application's bundler understands only this form of a path. */
const read = (name: string): string => readFileSync(new URL(`../../../${name}`, import.meta.url), 'utf8')

/** Builds the named HTML page with its script and style inlined, so that the page loads no other files. */
const createDocument = (name: string, title: string, body = read(`page/${name}.html`)): Asset => {
  const style = read(`page/${name}.css`)
  const script = read(`page/${name}.js`)
  const headers = headerList({
    'Content-Type': 'text/html; charset=utf-8',
    'Cache-Control': 'no-cache',
    Vary: 'Accept, Accept-Encoding',
    'Referrer-Policy': 'no-referrer',
    'Content-Security-Policy': createSecurityPolicy(style, script),
  })
  return new Asset(renderHtml(title, style, body, script), headers)
}

/** Returns a function that builds an asset at its first call, and returns the same asset from then on. */
const once = (create: () => Asset): (() => Asset) => {
  let created: Asset | undefined
  return () => {
    created ??= create()
    return created
  }
}

/** The status page. */
export const page = once(() => createDocument('page', 'Carillon'))

const demoLink = '<a href="./example">Live demo</a>'

/** The status page for a port that does not serve the example page. */
export const barePage = once(() => createDocument('page', 'Carillon', read('page/page.html').replace(demoLink, '')))

const createExample = (body?: string): Asset => createDocument('example', 'Carillon: live demo', body)

/** The example page: a chat between two users who are connected to different nodes, with source code to copy. */
export const example = once(createExample)

/** The example page of `carillon cluster`, which also has a streamed response, and buttons that stop nodes. */
export const trialExample = once(() =>
  createExample(read('page/example.html').replace('<main>', '<main class="trial">')),
)

/** The response headers for the client library's script. They allow web pages of any origin to load the script. */
const scriptHeaders = headerList({
  'Content-Type': 'text/javascript; charset=utf-8',
  'Cache-Control': 'no-cache',
  Vary: 'Accept-Encoding',
  'Access-Control-Allow-Origin': '*',
  'Cross-Origin-Resource-Policy': 'cross-origin',
})

/** The client library, bundled for browsers. */
export const client = once(() => new Asset(read('client/carillon.js'), scriptHeaders))

const yamlHeaders = ['Content-Type', 'application/yaml', 'Cache-Control', 'no-cache', 'Vary', 'Accept-Encoding']

export const openapi = once(() => new Asset(read('../docs/openapi.yaml'), yamlHeaders))
