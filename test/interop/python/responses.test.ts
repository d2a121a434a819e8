// The clients for JavaScript and Python run one table of responses and faults, and must draw the same conclusions.
import type { IncomingMessage, ServerResponse } from 'node:http'
import { text } from 'node:stream/consumers'
import { type Test, test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { fromRoot } from '../../support/paths.js'
import { serve } from '../../support/serve.js'
import { startNode } from '../../support/test-nodes.js'
import { unhurried } from '../../support/unhurried.js'
import { scriptLimitMs } from '../../support/until.js'
import { clients, pythons, run, source } from './python.js'

type Fault = (response: ServerResponse) => void

/**
 * What a client concludes from one such response:
 * - `final`: the request is refused, and a subscription ends.
 * - `retried`: the request was not executed, and is sent again.
 * - `in doubt`: the request is sent again, but may have been executed.
 */
type Conclusion = 'final' | 'retried' | 'in doubt'

const page =
  (status: number, body = '<h1>A page of a proxy</h1>', headers = {}): Fault =>
  (response) =>
    response.writeHead(status, headers).end(body)

const nodeError = (status: number, code: string | number, fields = {}): Fault =>
  page(status, JSON.stringify({ error: { code, message: 'the fault' }, ...fields }))

type Case = readonly [title: string, fault: Fault, conclusion: Conclusion]

const pages = (conclusion: Conclusion, statuses: readonly number[]): Case[] =>
  statuses.map((status) => [`a proxy's ${status}`, page(status), conclusion])

const nodeErrors = (conclusion: Conclusion, statuses: Readonly<Record<string, number>>): Case[] =>
  Object.entries(statuses).map(([code, status]) => [`a node's ${code}`, nodeError(status, code), conclusion])

// Redirects are left out: JavaScript's `fetch` follows them, and the Python client does not.
const cases: readonly Case[] = [
  ...pages('final', [400, 401, 409, 411, 413, 414, 415, 417, 422, 431]),
  ...pages('retried', [403, 404, 405, 408, 421, 425, 426, 429, 451]),
  ...pages('in doubt', [200, 202, 500, 502, 503, 504]),
  ...nodeErrors('final', { bad_request: 400, not_found: 404, method_not_allowed: 405, too_large: 413 }),
  ...nodeErrors('final', { unsupported_media_type: 415, expectation_failed: 417, upgrade_required: 426 }),
  ...nodeErrors('final', { quota_exceeded: 429, headers_too_large: 431, refusal_of_a_later_release: 422 }),
  ...nodeErrors('retried', { unauthorized: 401, forbidden: 403, wrong_host: 421, timeout: 408 }),
  ...nodeErrors('retried', { too_many_requests: 429, not_ready: 503, draining: 503, overloaded: 503 }),
  ...nodeErrors('retried', { auth_unavailable: 503, too_few_replicas: 503, outage_of_a_later_release: 503 }),
  ...nodeErrors('in doubt', { internal: 500 }),
  ["a node's unknown outcome", nodeError(503, 'outcome_unknown', { outcome: 'unknown' }), 'in doubt'],
  ['a ban', page(401, '{"error":{"code":"unauthorized","message":"the fault","banned":true}}'), 'final'],
  ['the peer port', page(426, '', { Upgrade: 'websocket' }), 'final'],
  ["a gateway's 404 with a capitalized code", nodeError(404, 'NoRoute'), 'retried'],
  ["a gateway's 503 with a numeric code", nodeError(503, 503), 'in doubt'],
  ['a 403 with a text as its error', page(403, '{"error":"blocked"}'), 'retried'],
  ['a 200 with an empty object', page(200, '{}'), 'in doubt'],
  ['a 200 with a list', page(200, '[]'), 'in doubt'],
  ['a 200 without ids', page(200, '{"message_ids":[],"replicas":1}'), 'in doubt'],
  ['a 200 with an error', nodeError(200, 'bad_request'), 'in doubt'],
  ['a closed connection', (response) => response.destroy(), 'in doubt'],
  ['half a body', (response) => response.socket?.end('HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{'), 'in doubt'],
  ['something other than HTTP', (response) => response.socket?.end('SSH-2.0\r\n\r\n'), 'in doubt'],
]

/** The error code with which the server refuses the retry of a publish. The client's error then shows its conclusion. */
const retryCode = 'bad_key'

const toConclusion = (code: string): Conclusion => {
  if (code === retryCode) return 'retried'
  return code === 'outcome_unknown' ? 'in doubt' : 'final'
}

/** Starts a server for one client. The tenant is the index of a case, whose fault meets one publish and one poll. */
const startServer = async (t: Test): Promise<string> => {
  const node = await startNode(t)
  const counts = new Map<string, number>()
  const handle = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const { url = '' } = request
    const body = await text(request)
    const [, tenant, , action] = url.split(/[/?]/)
    const [, fault = page(404)] = cases[Number(tenant)] ?? []
    const count = (counts.get(`${tenant} ${action}`) ?? 0) + 1
    counts.set(`${tenant} ${action}`, count)
    const post = (path: string, body: string) =>
      fetch(`${node.url}${path}`, { method: 'POST', headers: { 'Content-Type': 'application/json' }, body })

    if (action === 'publish') return count === 1 ? fault(response) : nodeError(400, retryCode)(response)
    // The first poll confirms the subscription.
    if (count === 2) {
      await post(`/${tenant}/bus/publish`, '{"channel":"a","message":{}}')
      return fault(response)
    }
    const reply = await post(url, body)
    response.writeHead(reply.status).end(await reply.text())
  }
  const { host } = await serve(t, (request, response) => void handle(request, response).catch(() => response.destroy()))
  return `http://${host}`
}

/** For each case, the code of the publish's error, and whether the subscription has received its message. */
type Results = readonly (readonly [code: string, hasReceived: boolean])[]

const check = (t: Test, results: Results): void => {
  for (const [index, [title, , conclusion]] of cases.entries()) {
    const [code = '', hasReceived] = results[index] ?? []
    t.equal(toConclusion(code), conclusion, `a publish after ${title}`)
    t.equal(hasReceived, conclusion !== 'final', `a subscription after ${title}`)
  }
}

test('JavaScript', async (t) => {
  const servers = [await startServer(t)]
  const runCase = async (tenant: string) => {
    const bus = connect({ ...unhurried, servers, tenant, transport: 'poll', discover: false, onError: () => {} })
    const code = await bus.publish('a', {}).then(String, (error) => error.code)
    const hasReceived = await new Promise<boolean>((resolve) => {
      bus.subscribe('a', () => resolve(true)).done.catch(() => resolve(false))
    })
    await bus.close()
    return [code, hasReceived] as const
  }
  check(t, await Promise.all(cases.map((_, index) => runCase(`${index}`))))
})

for (const CLIENT of clients)
  test(`the ${CLIENT} client of Python`, async (t) => {
    const args = ['-B', fromRoot('test/interop/python/responses.py'), await startServer(t), `${cases.length}`]
    const { stdout } = await run(pythons.current(), args, {
      env: { PYTHONPATH: source, CLIENT },
      timeout: scriptLimitMs,
    })
    check(t, JSON.parse(stdout))
  })
