// Checks that the Socket.IO adapter and `attach` work together on two embedded nodes, whichever log they follow.
import type { Test } from 'tap'
import type { Node, NodeOptions } from '../../../../src/index.js'
import { connect } from '../../../../src/sdk/client/index.js'
import { Inbox } from '../../../support/push-clients.js'
import { until } from '../../../support/until.js'
import { startServer, startServers, Visitor } from './servers.js'

export const nodeOptions: NodeOptions = {
  authenticate: () => ({ sub: 'ann', subscribe: ['news', 'presence:*'], publish: ['news', 'presence:*'] }),
}

/** `interrupt` takes the source of both nodes away, and returns a function that ends the outage. */
export const checkTwoNodes = async (
  t: Test,
  nodes: readonly [Node, Node],
  interrupt: () => Promise<() => unknown>,
): Promise<void> => {
  const [a, b] = await startServers(t, nodes)
  for (const [i, { io }] of [a, b].entries()) nodes[i]?.attach(io.httpServer as never)
  const pages = (['ws', 'sse', 'poll'] as const).map((transport) => {
    const bus = connect({ servers: [`${a.url}/push`], transport, backoff: { firstMs: 50, maxMs: 200 } })
    const news = new Inbox<unknown>()
    t.teardown(() => bus.close())
    return { bus, news, ready: bus.subscribe('news', ({ message }) => news.put(message?.['n'] ?? 'gap')).ready }
  })
  await Promise.all(pages.map(({ ready }) => ready))
  const author = connect({ servers: [`${b.url}/push`] })
  t.teardown(() => author.close())
  await author.publish('news', { n: 1 })
  author.presence('office', { member: 'ann' })
  const room = pages[0]?.bus.presence('office')
  await until('the member at the other node', () => room?.count === 1)

  const [ann, bo] = [await new Visitor(t).visit(a), await new Visitor(t).visit(b)]
  ann.socket.data.user = 'ann'
  ann.socket.join('x')
  bo.client.on('ask', (answer) => answer('bo'))
  t.strictSame(await a.io.to(bo.socket.id).timeout(15_000).emitWithAck('ask'), ['bo'])

  const resume = await interrupt()
  t.equal(await b.io.sockets.adapter.serverCount(), 2, 'a server is not taken for dead because of the outage')
  ann.socket.data.user = null
  await ann.cut(true)
  a.io.to('x').emit('e', 1)
  const returned = ann.visit(b)
  await resume()
  await returned
  t.match(ann.socket, { recovered: true, data: { user: null } })
  t.strictSame(await ann.upTo(1), [1])
  t.equal((await a.io.fetchSockets()).length, 2)

  await author.publish('news', { n: 2 })
  for (const { news } of pages) t.strictSame(await news.first(2), [1, 2])

  await ann.cut()
  b.io.to('x').emit('e', 2)
  await b.io.close()
  const late = await startServer(t, nodes[1])
  await ann.visit(late)
  t.equal(ann.client.recovered, true, 'a new server finds the session in the history')
  t.strictSame(await ann.upTo(2), [2], 'a new server finds the session in the history')
  t.strictSame([...a.errors, ...b.errors, ...late.errors], [])
}
