import { pino } from 'pino'
import { test } from 'tap'
import { asText, logReport } from '../../../../src/server/node/logger.js'
import type { Report } from '../../../../src/shared/report.js'

const names = new Map([
  ['-a1', 'node-1'],
  ['-a2', 'node-2'],
])

/** What a report becomes, as people read it, without the time. */
const told = (report: Report, level = 'debug'): string => {
  let text = ''
  const write = (line: string): void => {
    text += asText(line)
  }
  const logger = pino({ level, base: null }, { write }).child({ at: 'node-3' })
  logReport(logger, report, (id) => names.get(id) ?? id)
  return text.replace(/^\d\d:\d\d:\d\d\.\d{3} /, '')
}

test('each report is logged at its own level, with names instead of node ids', (t) => {
  const rows: readonly (readonly [report: Report, text: string])[] = [
    [{ event: 'view_proposed', detail: { view: 7, members: ['-a1', '-x'] } }, 'debug view proposed view=7 members='],
    [{ event: 'view_abandoned', detail: { silent: ['-a2'] } }, 'info  view abandoned silent=["node-2"]\n'],
    [{ event: 'member_stalled', detail: { node: '-a1' } }, 'WARN  member stalled node=node-1\n'],
    [{ event: 'duplicate_node_name', detail: { name: 'node-1' } }, 'ERROR duplicate node name name=node-1\n'],
    [{ event: 'peer_secret_missing' }, 'WARN  peer secret missing\n'],
    [{ event: 'peer_rejected', detail: { reason: 'a web page' } }, 'WARN  peer rejected reason="a web page"\n'],
    [{ event: 'peer_too_slow', detail: { peer: 'node-1', id: '-a1' } }, 'WARN  peer too slow peer=node-1\n'],
    [{ event: 'peer_frame_too_large', detail: { bytes: 9 } }, 'ERROR peer frame too large bytes=9\n'],
    [{ event: 'invariant_broken', detail: { invariant: 'I1' } }, 'ERROR invariant broken invariant=I1\n'],
    [{ event: 'http_internal_error', detail: { error: 'a\nb' } }, 'ERROR http internal error error="a\\nb"\n'],
    [{ event: 'linked', detail: { peer: 'node-1', id: '-a1' } }, 'info  linked peer=node-1\n'],
  ]
  for (const [report, text] of rows) t.ok(told(report).startsWith(text), told(report))
  t.match(told(rows[0]?.[0] ?? { event: 'linked' }), 'members=["node-1","-x"]')
  t.equal(told({ event: 'linked' }, 'warn'), '')
  t.end()
})
