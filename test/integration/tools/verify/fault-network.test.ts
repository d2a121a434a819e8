// The proxies with which `carillon verify` injects network faults.
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { test } from 'tap'
import { ProxyNetwork } from '../../../../src/tools/verify/fault-network.js'
import { host } from '../../../support/free-port.js'

test('a connection that cannot finish closing causes no warning, however many faults are healed', async (t) => {
  const warnings: string[] = []
  const onWarning = ({ message }: Error): void => void warnings.push(message)
  process.on('warning', onWarning)
  // Like a paused node, this server reads nothing, so the proxy cannot send it the last bytes.
  const server = createServer({ pauseOnConnect: true })
  await once(server.listen(0, host), 'listening')
  const network = new ProxyNetwork([{ name: 'a', peerPort: (server.address() as AddressInfo).port }])
  await network.open()
  const near = connect(network.getPort('a'), host).resume()
  const closed = once(near.end(`GET / HTTP/1.1\r\n\r\n${'x'.repeat(2 ** 24)}`), 'close')
  const [far] = (await once(server, 'connection')) as [Socket]
  await closed
  for (let i = 0; i < 20; i++) await network.heal().then(() => nextTurn())
  process.off('warning', onWarning)
  far.destroy()
  network.close()
  server.close()
  t.strictSame(warnings, [])
})
