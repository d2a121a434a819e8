// `checkConnection()` with a real node, as an app on a phone calls it.
import { setTimeout as sleep } from 'node:timers/promises'
import tap, { test } from 'tap'
import { multiplexerLimits } from '../../../../src/sdk/client/core/connection-liveness.js'
import { connect } from '../../../../src/sdk/client/index.js'
import { TcpProxy } from '../../../support/tcp-proxy.js'
import { publish, startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

tap.jobs = 3

/** Only the check can replace a silent connection. */
const never = { idleTimeoutMs: Number.POSITIVE_INFINITY, pollTimeoutMs: 300_000, discover: false }

for (const transport of ['ws', 'sse', 'poll'] as const)
  test(`${transport}: a check revives a silent connection, and neither the app nor its room notices`, async (t) => {
    const node = await startNode(t)
    const proxy = await TcpProxy.open(t)
    proxy.lay(Number(new URL(node.url).port))
    const phone = connect({ ...never, transport, servers: [`http://127.0.0.1:${proxy.port}`] })
    const other = connect({ ...unhurried, servers: [node.url] })
    t.teardown(() => Promise.all([phone.close(), other.close()]))
    const seen: string[] = []
    const room = other.presence('room', { onLeave: () => seen.push('left') })
    await phone.presence('room', { member: 'ann' }).ready
    await phone.subscribe('news', ({ type }) => seen.push(type), { onStatus: ({ type }) => seen.push(type) }).ready
    await until('the phone has joined', () => room.count === 1)

    phone.checkConnection()
    await sleep(Math.max(...multiplexerLimits.socketChecksMs, ...multiplexerLimits.requestChecksMs) + 500)
    proxy.silence()
    await publish(node, 'news', {})
    phone.checkConnection()
    await until('the missed message', () => seen.includes('message'))
    t.strictSame(seen, ['connected', 'message'])
  })
