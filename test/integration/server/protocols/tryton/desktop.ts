// A fake desktop client of Tryton.
import { request } from 'node:http'
import type { Version } from './fake-trytond.js'

interface Reply {
  readonly status: number
  readonly body: string
}

/**
 * Tryton's desktop client of one version, as far as the bus goes. Its URL of the bus is made as in `bus.py` and
 * `jsonrpc.py` of that version. 7 stands for 6.6 to 7.4.
 */
export class Desktop {
  readonly #version: Version
  readonly #server: string
  readonly #database: string
  /** The address that it connects from. */
  address: string
  #session = ''
  /** The bus URL of the login, since 7.8. */
  bus: string | null = null

  constructor(version: Version, server: string, { database = 'tryton', address = '127.0.0.1' } = {}) {
    this.#version = version
    this.#server = server
    this.#database = database
    this.address = address
  }

  get busUrl(): string {
    const { host } = new URL(this.#server)
    if (this.#version === 6) return `http://${host}/${this.#database}/bus`
    if (this.#version < 7.8) return `http://${host}/${this.#database}//bus`
    if (this.bus === null) throw new Error('the login names no bus, so this client never polls')
    return new URL(`${this.#database}/bus`, this.bus).href
  }

  async login(): Promise<void> {
    const path = this.#version === 8 ? 'rpc/' : ''
    const body = JSON.stringify({ id: 1, method: 'common.db.login', params: ['admin', {}, 'en'] })
    const reply = await this.#post(`${this.#server}/${this.#database}/${path}`, body, {})
    const [user, key, bus = null] = JSON.parse(reply.body).result
    this.#session = `Session ${Buffer.from(`admin:${user}:${key}`).toString('base64')}`
    this.bus = bus
  }

  poll(): Promise<Reply> {
    const body = JSON.stringify({ last_message: null, channels: ['client:abc'] })
    return this.#post(this.busUrl, body, { Authorization: this.#session, Connection: 'close' })
  }

  #post(url: string, body: string, more: { readonly [name: string]: string }): Promise<Reply> {
    const headers = { ...more, 'Content-Type': 'application/json', 'Content-Length': Buffer.byteLength(body) }
    return new Promise((resolve, reject) => {
      const asked = request(url, { method: 'POST', localAddress: this.address, agent: false, headers }, (response) => {
        let text = ''
        response.setEncoding('utf8').on('data', (chunk: string) => {
          text += chunk
        })
        response.on('end', () => resolve({ status: response.statusCode ?? 0, body: text }))
      })
      asked.on('error', reject)
      asked.end(body)
    })
  }
}
