// The findings of `carillon doctor` about the outbox. A relay that fails is among the warnings of its node.
import type { Status } from '../../core/status.js'
import { tableLimits } from '../../server/outbox/table.js'
import { type DoctorFinding, failure, ok } from '../../shared/diagnosis.js'

const formatRows = (count: number): string => {
  const rows = `${count.toLocaleString('en-US')} ${count === 1 ? 'row' : 'rows'}`
  return count < tableLimits.maxCount ? rows : `at least ${rows}`
}

/** Reports the highest counts that any node has found in the last few seconds. */
export const checkOutbox = (reports: readonly Pick<Status, 'gauges'>[]): readonly DoctorFinding[] => {
  const pending = reports.flatMap(({ gauges }) => gauges.outbox_pending ?? [])
  if (pending.length === 0) return []
  const backlog = ok(`The outbox has a backlog of ${formatRows(Math.max(...pending))}.`)

  const marked = Math.max(...reports.map(({ gauges }) => gauges.outbox_marked ?? 0))
  if (marked === 0) return [backlog]
  const advice = 'Find them with: SELECT * FROM outbox WHERE error IS NOT NULL'
  return [backlog, failure(`The outbox has ${formatRows(marked)} that the nodes have refused. ${advice}`)]
}
