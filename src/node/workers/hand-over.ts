import { createServer, type Server, type Socket } from 'node:net'
import { addressesOf, listenToo } from '../../runtime/listening.js'
import type { SupervisedProcess } from '../../runtime/supervised-process.js'

/**
 * Accepts connections and hands them to the workers in turn, where processes can't share a port.
 * A worker may die before it takes a connection. So this process keeps it open until it was sent, and closes the rest.
 */
export class HandOver {
  /** Gets the connections of all addresses. It does not listen itself. */
  readonly #server = createServer((socket) => this.#hand(socket))
  readonly #unsent = new Map<SupervisedProcess, Set<Socket>>()
  readonly #silent = new WeakSet<SupervisedProcess>()
  #others: readonly Server[] = []

  async listen(host: string, port: number): Promise<void> {
    this.#others = await listenToo(this.#server, await addressesOf(host), { port, pauseOnConnect: true })
  }

  /** This worker takes connections. */
  add(worker: SupervisedProcess): void {
    if (!this.#unsent.has(worker)) this.#unsent.set(worker, new Set())
    this.#silent.delete(worker)
  }

  /** This worker gets connections only if all are silent. */
  skip(worker: SupervisedProcess): void {
    this.#silent.add(worker)
  }

  remove(worker: SupervisedProcess): void {
    for (const socket of this.#unsent.get(worker) ?? []) socket.destroy()
    this.#unsent.delete(worker)
  }

  close(): void {
    for (const server of this.#others) server.close()
  }

  #hand(socket: Socket): void {
    socket.on('error', () => {})
    const all = [...this.#unsent]
    const next = all.find(([worker]) => !this.#silent.has(worker)) ?? all[0]
    if (!next) {
      socket.destroy()
      return
    }
    const [worker, unsent] = next
    // The next connection goes to another worker.
    this.#unsent.delete(worker)
    this.#unsent.set(worker, unsent)
    unsent.add(socket)
    worker.send('connection', socket, () => {
      unsent.delete(socket)
      socket.destroy()
    })
  }
}
