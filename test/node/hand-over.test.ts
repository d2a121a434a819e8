import { connect, type Socket } from 'node:net'
import { test } from 'tap'
import { HandOver } from '../../src/node/workers/hand-over.js'
import type { SupervisedProcess } from '../../src/runtime/supervised-process.js'
import { freePort, host } from '../support/free-port.js'
import { until } from '../support/until.js'

test('a request stays unread until its connection is with a worker', async (t) => {
  const handed: Socket[] = []
  // A worker that is still busy with another connection.
  const worker = { send: (_: string, socket: Socket) => void handed.push(socket) } as unknown as SupervisedProcess
  const handOver = new HandOver()
  handOver.add(worker)
  const port = await freePort()
  await handOver.listen(host, port)
  const client = connect(port, host)
  t.teardown(() => {
    client.destroy()
    handOver.remove(worker)
    handOver.close()
  })
  await new Promise((resolve) => client.write('GET / HTTP/1.1\r\n', resolve))
  await until('it is handed over', () => handed.length === 1)
  await new Promise((resolve) => setTimeout(resolve, 50))
  t.equal(handed[0]?.bytesRead, 0)
  handed[0]?.destroy()
})
