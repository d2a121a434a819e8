import type { Socket } from 'node:net'
import type { Node } from '../../index.js'
import { type MemberMessage, reportMs, silentReports, type WorkerMessage } from './messages.js'
import { ProcessMetrics } from './process-metrics.js'

const send = (message: WorkerMessage): void => {
  // Without a callback, a send to a member that has just died would be an uncaught error.
  if (process.connected) process.send?.(message, () => {})
}

/** Reports to the member, and takes the connections that it passes on. */
export const followMember = ({ http, name }: Node): void => {
  // Without news from the member, clients see the state of this worker.
  const expiry = setTimeout(() => {
    http.wholeNode = undefined
  }, silentReports * reportMs).unref()
  const ownMetrics = async (): Promise<readonly string[]> => [await http.metrics.ofProcess(name)]
  const member = new ProcessMetrics(send, ownMetrics)
  http.metrics.ofAllProcesses = async () => {
    // The member itself waits `reportMs` for other workers.
    const all = await member.ask(2 * reportMs)
    return all.length > 0 ? all : ownMetrics()
  }
  process.on('message', (message: MemberMessage, socket?: Socket) => {
    if (message === 'connection') {
      // It is missing if the client has left.
      if (socket) http.server.take(socket)
    } else if ('metrics' in message) void member.receive(message)
    else {
      http.wholeNode = message.node
      expiry.refresh()
      http.server.move(message.move)
    }
  })
  setInterval(() => send({ report: http.snapshot() }), reportMs).unref()
}
