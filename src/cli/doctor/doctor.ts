import { examine } from '../../protocols/tryton/doctor.js'
import { Failure } from '../failure.js'
import { print } from '../terminal.js'
import { type ClusterFlags, examineCluster } from './cluster.js'

export interface DoctorFlags extends ClusterFlags {
  /** URL of a Tryton site to check in place of a cluster. */
  readonly tryton?: string
}

/** Prints one line for each finding. Exit status 1 if something needs a correction. */
export const doctor = async ({ tryton, ...flags }: DoctorFlags): Promise<void> => {
  const findings = await (tryton === undefined ? examineCluster(flags) : examine({ ...flags, tryton }))
  for (const { state, text } of findings) await print(`${state.padEnd(7)}  ${text}`)
  if (findings.some(({ state }) => state === 'missing' || state === 'wrong'))
    throw new Failure(1, `see docs/${tryton === undefined ? 'troubleshooting' : 'tryton'}.md`)
}
