// What the doctor concludes from the reports of nodes, in states that real nodes hold only for a moment.
// test/process/tools/cli/doctor.test.ts runs the command against real nodes.
import type { ServerResponse } from 'node:http'
import { type Test, test } from 'tap'
import { WebSocketServer } from 'ws'
import { signToken } from '../../../../src/index.js'
import { examineCluster } from '../../../../src/tools/cli/doctor.js'
import { clientAt, jwtSecret } from '../../../support/kinds-of-nodes.js'
import { serve } from '../../../support/serve.js'
import { startNode } from '../../../support/test-nodes.js'
import { UnrulyProxy } from '../../../support/unruly-proxy.js'

interface Scenario {
  /** Changes to the reports of the nodes a and b. A number is the status of a refusal. */
  readonly a?: object
  readonly b?: object | 401 | 403
  /** How b appears in the list of members. */
  readonly listed?: object
  readonly events?: (response: ServerResponse) => void
}

/** Examines two nodes through the URL of the first. Returns the state and the first sentence of each finding. */
const examine = async (t: Test, scenario: Scenario): Promise<string[]> => {
  const { listed, events = (response) => response.end('event: position\n') } = scenario
  const members: { url: string }[] = []
  for (const name of ['a', 'b'] as const) {
    const own = { id: name, name, ready: true }
    const changes = scenario[name]
    const { host, server } = await serve(t, ({ url }, response) => {
      const report = {
        ...own,
        version: '1',
        view_ids: ['a', 'b'],
        view: { members: ['a', 'b'] },
        members,
        counters: {},
        gauges: {},
      }
      const error = { code: changes === 401 ? 'unauthorized' : 'forbidden', message: 'no' }
      if (url?.includes('/events')) events(response)
      else if (url?.includes('/poll')) response.end('{"cursor":"c"}')
      else if (typeof changes === 'number') response.writeHead(changes).end(JSON.stringify({ error }))
      else response.end(JSON.stringify({ ...report, ...changes }))
    })
    new WebSocketServer({ server }).on('connection', (socket) => socket.send('{"type":"subscribed"}'))
    const member = {
      ...own,
      url: `http://${host}`,
      address: `${name}:7500`,
      state: 'alive',
      in_view: true,
      unheard: [],
    }
    members.push({ ...member, ...(name === 'b' && listed) })
  }
  const findings = await examineCluster({ server: [members[0]?.url ?? ''], tenant: 'main', timeout: 60 })
  return findings.map(
    ({ state, text }) => `${state} ${text.replace(/http:\/\/[\d.]+:\d+/g, 'URL').split(/\.( |$)/)[0]}`,
  )
}

test('a healthy cluster is reported as healthy', async (t) => {
  t.strictSame(await examine(t, {}), [
    'ok Both nodes are ready and connected',
    'ok Version 1 is running on a, b',
    'ok SSE works through URL',
    'ok Long polling works through URL',
    'ok WebSockets work through URL',
  ])
  t.equal((await examine(t, { listed: { state: 'left' } }))[0], 'ok The node is ready')
  t.notMatch((await examine(t, { b: { unready: 'why' } })).join(), /are ready/)
})

test('an address that responds to some requests is not reported as unreachable', async (t) => {
  let requests = 0
  const { host } = await serve(t, (_request, response) => {
    if (++requests === 1) return
    response.writeHead(requests === 2 ? 502 : 200).end('{"members":[]}')
  })
  const findings = await examineCluster({
    server: [`http://${host}`, 'http://127.0.0.1:2'],
    tenant: 'main',
    timeout: 3,
  })
  const text = findings.map(({ text }) => text.replace(`http://${host}`, 'URL')).join('\n')
  t.match(text, 'A request timed out through URL')
  t.match(text, 'A request failed through URL: status 502')
  t.notMatch(text, 'Cannot reach URL')
  t.match(text, 'Cannot reach http://127.0.0.1:2:')
})

test('a lost majority is reported once, and so is each address that the remaining nodes cannot reach', async (t) => {
  const unreached = [{ address: 'c:7500', reason: 'nobody listens' }]
  const waiting = { ready: false, quorum: 3, unready: 'this node has 2 of the 3 members that it needs', unreached }
  const findings = await examine(t, { a: waiting, b: waiting })
  t.strictSame(
    findings.filter((finding) => finding.startsWith('error')),
    [
      'error No quorum: a has 2 of the 3 nodes that it needs',
      'error a, b cannot connect to the peer at c:7500: nobody listens',
    ],
  )
  const joining = await examine(t, { b: { ...waiting, unready: 'why' } })
  t.match(joining.join(), 'b is not ready: why', 'a node beside a serving cluster gives its own reason')
})

const hidden = 'warning Some nodes were not checked, because they show their status only to admins'
const cutOff = 'error b is running, but disconnected from the cluster'
const oneOfTwo = 'error Only 1 of 2 nodes are serving'
const refusals = [{ address: 'b:7500', reason: 'another secret' }]
const refused = 'error a cannot connect to the peer at b:7500: another secret'
const noSpareNode = 'warning The two nodes need each other'
const sharedHost = 'warning The host x runs a, b, so its loss would stop the cluster'
/** The nodes a and b share a host. Each letter of `view` is a member. */
const onOneHost = (view: string, quorum: number): Scenario => {
  const report = { machine: 'x', quorum, view: { members: [...view] } }
  return { a: report, b: report }
}
const respond = (status: number, body = ''): Scenario => ({
  events: (response) => response.writeHead(status).end(body),
})

const cases: Record<string, readonly [Scenario, ...findings: string[]]> = {
  'a dead node': [{ listed: { state: 'down', url: '' } }, oneOfTwo, 'error b is down'],
  'a silent node': [{ listed: { state: 'suspect', url: '' } }, oneOfTwo, 'error b is not responding'],
  'a partitioned node': [{ listed: { state: 'partitioned', url: '' } }, 'error b is partitioned from the cluster'],
  'a node without a client port': [{ listed: { url: '' } }],
  'an unready node without a client port': [{ listed: { url: '', ready: false } }, 'error b is not ready'],
  'a node that refuses the token': [{ b: 401 }, hidden],
  'a node that forbids the token': [{ b: 403 }, hidden],
  'a node that is thought dead': [{ listed: { state: 'down' } }, oneOfTwo, cutOff],
  'a hidden node that is thought dead': [{ b: 403, listed: { state: 'down' } }, oneOfTwo, cutOff, hidden],
  'a member that has become an observer': [{ b: { observer: {} }, listed: { state: 'down' } }, oneOfTwo],
  'a warning that explains a disconnect': [
    { b: { warnings: ['why'] }, listed: { state: 'down' } },
    oneOfTwo,
    'error b: why',
  ],
  'a refusal that explains all else': [
    { a: { refusals, ready: false, unready: 'alone', alone: true }, listed: { state: 'down' } },
    refused,
  ],
  'a quorum without a spare node': [{ a: { quorum: 2 } }, noSpareNode],
  'a host with all members': [onOneHost('ab', 1), sharedHost],
  'a host with the majority': [onOneHost('abc', 2), noSpareNode, sharedHost],
  'a host that the other members can do without': [onOneHost('abc', 1)],
  'a host with the only member': [{ a: { machine: 'x', view: { members: ['a'] } } }],
  'a host with a member and an observer': [{ a: { machine: 'x' }, b: { machine: 'x', observer: {} } }],
  'a host for each member': [{ a: { machine: 'x' }, b: { machine: 'y' } }],
  'a single node': [{ a: { alone: true } }, 'warning There is only one node'],
  'a joining node, which is no second cluster': [
    { b: { ready: false, view_ids: ['c'], unready: 'joining' } },
    'error b is not ready: joining',
  ],
  'two clusters': [
    { b: { view_ids: ['c'], alone: true, members: [], view: { members: ['c'] } } },
    'error These are 2 separate clusters, which do not share messages: (a, b) (c)',
  ],
  'two clusters with the same node names': [
    { b: { view_ids: ['c'], members: [] } },
    'error These are 2 separate clusters, which do not share messages: (a, b) (a, b)',
  ],
  'views from before and after a view change': [{ b: { view_ids: ['b'], members: [], view: { members: ['b'] } } }],
  'a node that has no view': [{ b: { view_ids: [] } }],
  'a slow clock': [{ b: { clock_ahead_seconds: -9 } }, 'error The clock of b is 9 s behind'],
  'a link that works one way': [{ listed: { unheard: ['a'] } }, 'error b receives no heartbeats from a'],
  'an unfinished upgrade': [{ b: { version: '2' } }, 'error The nodes run different versions (a 1, b 2)'],
  'an unfinished rotation': [
    { a: { secret_fingerprint: 'x' }, b: { secret_fingerprint: 'y' } },
    'error The nodes use different secrets (a x, b y)',
  ],
  'uneven load, which all nodes report': [{ a: { skew: 'Uneven' }, b: { skew: 'Very uneven' } }, 'warning Uneven'],
  'push connections that need a token': [
    respond(401),
    'warning SSE, long polling and WebSockets were not checked (HTTP 401)',
  ],
  'push connections that need a permission': [
    respond(403),
    'warning SSE, long polling and WebSockets were not checked (HTTP 403)',
  ],
  'an admin port': [respond(404, '{"error":{"code":"not_found"}}')],
  'a proxy without the route': [respond(404), 'error URL refuses SSE connections with HTTP 404'],
  'a proxy that drops push connections': [
    { events: (response) => response.destroy() },
    'error Cannot open an SSE connection to URL: other side closed',
  ],
}

for (const [name, [scenario, ...expected]] of Object.entries(cases))
  test(`the doctor reports the expected findings for ${name}`, async (t) => {
    const findings = await examine(t, scenario)
    t.strictSame(
      findings.filter((finding) => !finding.startsWith('ok')),
      expected,
    )
  })

const examineUrl = async (url: string): Promise<string> => {
  const findings = await examineCluster({ server: [url], tenant: 'main', timeout: 60 })
  return findings.map(({ state, text }) => `${state} ${text}`).join('\n')
}

test('the doctor tries each transport through the address that it is given', async (t) => {
  const proxy = await UnrulyProxy.start(t, (await startNode(t)).url, {})
  t.match(await examineUrl(proxy.url), /^ok SSE works.*\nok Long polling works.*\nok WebSockets work/m)
  for (const webSockets of ['block', 'close at a frame of the client'] as const) {
    proxy.faults = { webSockets }
    t.match(await examineUrl(proxy.url), /^warning WebSockets fail through .* Centrifugo's SDKs cannot connect/m)
  }
  proxy.faults = { maxBodyBytes: 0 }
  t.match(await examineUrl(proxy.url), /^error Long polling fails through .*status 403/m)
})

test('the doctor reports a ban that a node has not saved', async (t) => {
  process.env['CARILLON_TOKEN'] = await signToken({ admin: true, subscribe: '*' }, jwtSecret)
  t.teardown(() => delete process.env['CARILLON_TOKEN'])
  for (const stateFile of ['off', `${t.testdir()}/state`]) {
    const { url } = await startNode(t, { auth: 'jwt', jwtSecret, stateFile })
    t.notMatch(await examineUrl(url), /not saved/)
    await clientAt(t, { name: url, url, transport: 'ws' }, { revoke: true }).revoke('eve', { ban: 'forever' })
    const findings = await examineUrl(url)
    t.equal(/^warning Bans and revocations are not saved/m.test(findings), stateFile === 'off')
    t.match(findings, /^ok WebSockets work/m)
  }
})
