// A broadcast ends many long polls together. A proxy that then closes its idle connections floods the node with new
// ones.
import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { test } from 'tap'
import { compare } from '../../support/compare.js'
import { host } from '../../support/free-port.js'
import { expectStatus } from '../../support/request.js'
import { Site } from '../tryton/site.js'
import { proxies, startProxy } from './proxy.js'

const clients = 30
const broadcasts = 30

for (const proxy of proxies)
  test(`${proxy} reuses its connections to a node for long polls`, async (t) => {
    const polls: ServerResponse[] = []
    const sockets = new Set<Socket>()
    const node = createServer((request, response) => {
      if (request.method !== 'POST') return void response.end('{}')
      sockets.add(request.socket)
      if (polls.push(response) === clients) for (const poll of polls.splice(0)) poll.end('{}')
    })
    await once(node.listen(0, host), 'listening')
    t.teardown(() => node.close().closeAllConnections())
    const nodeUrl = `http://${host}:${(node.address() as AddressInfo).port}`
    const url = await startProxy(Site.bare(t), proxy, [nodeUrl, nodeUrl, nodeUrl])
    const poll = async (): Promise<string> =>
      (await expectStatus(fetch(`${url}/main/bus/poll`, { method: 'POST' }))).text()
    for (let i = 0; i < broadcasts; i++) await Promise.all(Array.from({ length: clients }, poll))
    t.comment(`${sockets.size} connections`)
    compare(t, sockets.size, '<=', (clients * broadcasts) / 3)
  })
