// Runs one attack of `anonymous-attacks.ts` from one address, until it is killed. It prints a line once it has begun.
// Arguments: the title of the attack, and the URL of its target.
import { connect } from 'node:net'
import { connect as connectTls, createSecureContext } from 'node:tls'
import { missing } from '../../src/shared/missing.js'
import { attacks } from './anonymous-attacks.js'

const [title = '', url = ''] = process.argv.slice(2)
const { connections, first, next, more = '' } = attacks[title] ?? missing()
const { hostname: host, port, protocol } = new URL(url)
const target = { host, port: Number(port), localAddress: '127.0.0.66', noDelay: true }
const isTls = protocol === 'https:'
/** Responses are read into one buffer, so that the attacker spends its CPU time on sending. */
const buffer = Buffer.alloc(2 ** 16)

const secureContext = createSecureContext()

const open = (): void => {
  const callback = (): boolean => next !== 'repeat' || socket.writableNeedDrain || socket.write(first()) || true
  const raw = connect(isTls ? target : { ...target, onread: { buffer, callback } })
  const socket = isTls
    ? connectTls({ socket: raw, secureContext, rejectUnauthorized: false }).on('data', callback)
    : raw
  const flood = (): void => void socket.write(more, (error) => error || setImmediate(flood))
  socket.on('error', () => {}).once('close', () => setImmediate(open))
  socket.once(isTls ? 'secureConnect' : 'connect', () => {
    if (next === 'reset') raw.resetAndDestroy()
    else socket.write(first(), () => (next === 'close' ? socket.destroy() : next === 'flood' && flood()))
  })
}

for (let i = 0; i < connections; i++) open()
console.log('begun')
process.stdin.resume().on('end', () => process.exit())
