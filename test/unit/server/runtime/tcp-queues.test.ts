// The kernel's table of TCP sockets.
import { endianness } from 'node:os'
import { test } from 'tap'
import { parseTable } from '../../../../src/server/runtime/tcp-queues.js'

const encode = (hex: string): string => {
  const bytes = Buffer.from(hex, 'hex')
  return (endianness() === 'LE' ? bytes.swap32() : bytes).toString('hex').toUpperCase()
}

const line = (localPort: string, remote: string, state: string, queues: string, inode = 7): string =>
  `  12: ${encode(remote)}:${localPort} ${encode(remote)}:0400 ${state} ${queues} 00:00000000 00000000  1000        0 ${inode} 1 0 20\n`

test('only the sockets of the given ports that hold data are listed', (t) => {
  const table = [
    '  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n',
    line('0050', '00000000', '0A', '00000000:00000003'),
    line('0050', '0a000001', '01', '00000000:00000000'),
    line('0051', '0a000001', '01', '00000100:00000000'),
    line('0050', '0a000002', '01', '00000100:00000010'),
    line('0050', '00000000000000000000ffff0a000003', '01', '00000000:00000001'),
    line('0050', '20010db8000000000000000000000001', '04', '00000001:00000000', 0),
  ]
  const ports = { localPort: 80, remotePort: 1024 }
  t.strictSame(parseTable(table.join(''), new Set([80])), [
    { ...ports, remoteAddress: '10.0.0.2', sendBytes: 256, receiveBytes: 16, isOrphan: false },
    { ...ports, remoteAddress: '10.0.0.3', sendBytes: 0, receiveBytes: 1, isOrphan: false },
    { ...ports, remoteAddress: '2001:db8::1', sendBytes: 1, receiveBytes: 0, isOrphan: true },
  ])
  t.end()
})
