// Asks Linux how much data waits in the buffers of TCP sockets. Node.js has no API for that, so this reads the files of
// proc_net(5), which need no privileges. On other systems, no data ever seems to wait.
import { closeSync, openSync, readFileSync, readSync } from 'node:fs'
import { SocketAddress } from 'node:net'
import { endianness } from 'node:os'
import { plainAddress } from './address.js'

/** The data in the buffers of one TCP socket. */
export interface TcpQueue {
  readonly localPort: number
  readonly remotePort: number
  /** The remote address. An IPv4 address that is mapped into IPv6 has its plain form. */
  readonly remoteAddress: string
  /** The bytes that were written, and that the other side has not acknowledged. */
  readonly sendBytes: number
  /** The bytes that have arrived, and were not read. */
  readonly receiveBytes: number
  /** True if no process has the socket open. The kernel keeps trying to send its data for minutes. */
  readonly isOrphan: boolean
}

export interface TcpQueues {
  /** Returns the memory of all TCP buffers of the host, in bytes. Unlike `list`, it is cheap to call often. */
  measureHost(): number
  /**
   * Returns the sockets of these local ports that hold data. That takes microseconds for each socket of the network,
   * including those in TIME_WAIT, so it yields between time slices. Starting a scan invalidates the previous one.
   */
  scan(ports: ReadonlySet<number>): Iterator<void, readonly TcpQueue[]>
  close(): void
}

/** How long a scan runs before it yields. That suffices for about 15,000 sockets. */
const scanSliceMs = 50

/** A line of the table, unless both of its queues are empty or its socket is listening (state 0A). */
const busyLine = /: \w+:(\w{4}) (\w+):(\w{4}) (?!0A)\w\w (?!0{8}:0{8})(\w{8}):(\w{8}) \S+ \S+ +\d+ +\d+ (\d+)/g

const parseHex = (text = ''): number => Number.parseInt(text, 16)

/** Parses an address of the table, which consists of 32-bit words in the host's byte order. */
const parseAddress = (hex: string): string => {
  const bytes = Buffer.from(hex, 'hex')
  if (endianness() === 'LE') bytes.swap32()
  if (bytes.length === 4) return bytes.join('.')
  const groups = bytes.toString('hex').replace(/.{4}(?!$)/g, '$&:')
  return plainAddress(new SocketAddress({ address: groups, family: 'ipv6' }).address)
}

/** Returns the sockets of these local ports that hold data, from whole lines of `/proc/net/tcp` or `tcp6`. */
export const parseTable = (text: string, ports: ReadonlySet<number>): readonly TcpQueue[] =>
  [...text.matchAll(busyLine)]
    .filter(([, localPort]) => ports.has(parseHex(localPort)))
    .map(([, localPort, address = '', remotePort, send, receive, inode]) => ({
      localPort: parseHex(localPort),
      remotePort: parseHex(remotePort),
      remoteAddress: parseAddress(address),
      sendBytes: parseHex(send),
      receiveBytes: parseHex(receive),
      isOrphan: inode === '0',
    }))

/** Returns the size of a memory page, which is not 4 KiB on all processors. */
const measurePageBytes = (): number => {
  const [, residentPages] = readFileSync('/proc/self/statm', 'latin1').split(' ')
  return 2 ** Math.round(Math.log2(process.memoryUsage.rss() / Number(residentPages)))
}

/** The files stay open, so that they can be read while a flood of connections takes all file descriptors. */
export class LinuxTcpQueues implements TcpQueues {
  readonly #summary = tryOpen('sockstat')
  readonly #tables = ['tcp', 'tcp6'].flatMap((name) => tryOpen(name) ?? [])
  readonly #pageBytes = this.#summary === undefined ? 0 : measurePageBytes()
  readonly #buffer = Buffer.allocUnsafeSlow(2 ** 14)

  constructor(private readonly sliceMs = scanSliceMs) {}

  measureHost(): number {
    if (this.#summary === undefined) return 0
    const pages = /^TCP: .* mem (\d+)/m.exec(this.#read(this.#summary, 0))?.[1]
    return Number(pages ?? 0) * this.#pageBytes
  }

  /** A table has 150 bytes for each socket, so it is parsed in pieces. */
  *scan(ports: ReadonlySet<number>): Iterator<void, readonly TcpQueue[]> {
    const queues: TcpQueue[] = []
    let sliceStartMs = performance.now()
    for (const table of this.#tables) {
      let position = 0
      let incomplete = ''
      for (let piece = this.#read(table, 0); piece !== ''; piece = this.#read(table, position)) {
        const text = incomplete + piece
        const end = text.lastIndexOf('\n') + 1
        queues.push(...parseTable(text.slice(0, end), ports))
        incomplete = text.slice(end)
        position += piece.length
        if (performance.now() - sliceStartMs < this.sliceMs) continue
        yield
        sliceStartMs = performance.now()
      }
    }
    return queues
  }

  close(): void {
    if (this.#summary !== undefined) closeSync(this.#summary)
    for (const table of this.#tables) closeSync(table)
  }

  #read(file: number, position: number): string {
    const size = readSync(file, this.#buffer, 0, this.#buffer.length, position)
    return this.#buffer.toString('latin1', 0, size)
  }
}

const tryOpen = (name: string): number | undefined => {
  try {
    return openSync(`/proc/self/net/${name}`, 'r')
  } catch {
    return undefined
  }
}
