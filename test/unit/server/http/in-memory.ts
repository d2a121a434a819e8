// A client port before a fake node, whose connections are streams in memory and whose clock is stopped. A test decides
// how much time passes, and whether a client reads.
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import type { Authenticator } from '../../../../src/server/http/access/authenticator.js'
import { type HttpOptions, httpDefaults } from '../../../../src/server/http/limits.js'
import type { Health } from '../../../../src/server/http/node-handle.js'
import { ClientPort } from '../../../../src/server/node/client-port.js'
import { stopClock } from '../../../support/clock.js'
import { FakeNode } from '../../../support/fake-node.js'

/** Lets the port do all that needs no time. */
export const rest = async (): Promise<void> => {
  for (let turns = 0; turns < 12; turns++) await nextTurn()
}

export const get = (path: string, ...headers: readonly string[]): string =>
  [`GET ${path} HTTP/1.1`, 'Host: test', ...headers, '', ''].join('\r\n')

export const post = (path: string, body: object, ...headers: readonly string[]): string => {
  const text = JSON.stringify(body)
  return (
    get(path, 'Content-Type: application/json', `Content-Length: ${text.length}`, ...headers).replace('GET', 'POST') +
    text
  )
}

export const publish = (...headers: readonly string[]): string =>
  post('/main/bus/publish', { channel: 'a', message: {} }, ...headers)

export const poll = (...headers: readonly string[]): string => post('/main/bus/poll', { channels: ['a'] }, ...headers)

/** The server's end of a connection. */
export class MemorySocket extends Duplex {
  /** All that the server has written. */
  text = ''
  isReading = true
  #continue: (() => void) | undefined

  get statuses(): number[] {
    return [...this.text.matchAll(/HTTP\/1\.1 (\d{3})/g)].map(([, status]) => Number(status))
  }

  /** `ended`: the server has finished writing, and still reads. */
  get state(): 'open' | 'ended' | 'closed' {
    if (this.destroyed) return 'closed'
    return this.writableEnded ? 'ended' : 'open'
  }

  /** The client sends these parts one after the other. With null, it ends its side. */
  async send(...parts: readonly (string | null)[]): Promise<this> {
    for (const part of parts) {
      this.push(part)
      await rest()
    }
    return this
  }

  stopReading(): this {
    this.isReading = false
    return this
  }

  readAgain(): Promise<void> {
    this.isReading = true
    this.#continue?.()
    return rest()
  }

  destroySoon(): void {
    this.end(() => this.destroy())
  }

  override _read(): void {}

  override _write(bytes: Buffer, _encoding: string, done: () => void): void {
    this.text += bytes.toString('latin1')
    if (this.isReading) done()
    else this.#continue = done
  }
}

export const openPort = (t: Test, given: Partial<HttpOptions> = {}, authenticator?: Authenticator) => {
  const clock = stopClock(t)
  const node = Object.assign(new FakeNode(), { health: {} as Health })
  const options = { ...httpDefaults, checkMs: 1, lingerMs: 600_000, ...given }
  const { server } = new ClientPort({ node, options, authenticator })
  t.teardown(() => server.close(0))
  const connect = (address = '10.0.0.1'): MemorySocket => {
    const socket = new MemorySocket()
    server.adopt(socket as Duplex as Socket, address)
    return socket
  }
  /** Moves the clock, and waits for the port's periodic check. */
  const pass = async (ms: number): Promise<void> => {
    clock.ms += ms
    await sleep(2)
    await rest()
  }
  return { node, server, clock, connect, pass, counters: server.context.counters }
}
