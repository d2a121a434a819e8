// Calls the C library of Linux, for what node:net cannot do with a socket.
import { refuseOption } from '../../shared/errors.js'

/** The levels and names of socket options, from socket(7) and tcp(7). */
export const SOL_SOCKET = 1
export const SO_MEMINFO = 55
export const IPPROTO_TCP = 6
export const TCP_INFO = 11
export const TCP_NOTSENT_LOWAT = 25

/** Loads node:ffi without its warning, which would break the format of the log and gives an operator nothing to do. */
export const loadFfi = (): typeof import('node:ffi') => {
  const { emitWarning } = process
  process.emitWarning = () => {}
  const ffi = process.getBuiltinModule('node:ffi')
  process.emitWarning = emitWarning
  return ffi ?? refuseOption('a node needs the module node:ffi: start it with Node.js 26.15 or later')
}

export const openLibc = () =>
  loadFfi().dlopen(null, {
    accept4: { arguments: ['i32', 'pointer', 'pointer', 'i32'], return: 'i32' },
    close: { arguments: ['i32'], return: 'i32' },
    getsockopt: { arguments: ['i32', 'i32', 'i32', 'pointer', 'pointer'], return: 'i32' },
    setsockopt: { arguments: ['i32', 'i32', 'i32', 'pointer', 'u32'], return: 'i32' },
  })
