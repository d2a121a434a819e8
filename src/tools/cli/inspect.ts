// Helpers for `carillon clients`, `top` and `history`: they request an admin route, and print the response.
import { type Command, Option } from 'commander'
import { requestAnyNode } from '../../sdk/client/direct-request.js'
import { describeMissing, type PageTable } from '../../server/admin/page/tables.js'
import type { Coverage } from '../../shared/inspection.js'
import { awaitOutcome, readUserToken } from './client.js'
import { addServerFlags, createCommand, type ServerFlags } from './flags.js'
import { CommandError, formatTable, joinBlocks } from './terminal.js'

/**
 * The default of `--timeout`. It is long because a busy node needs time to collect its data, and then waits for
 * unresponsive nodes.
 */
export const surveySeconds = 30

export interface InspectFlags extends Omit<ServerFlags, 'tenant'> {
  readonly tenant?: string
  readonly channel?: string
  readonly limit?: number
  readonly json: boolean
}

/**
 * Requests an admin route from the first node that responds. The query string has the filters from `flags` and from
 * `more`.
 */
export const inspect = async <T>(route: string, flags: InspectFlags, more: object): Promise<T> => {
  const { server, timeout, tenant, channel, limit } = flags
  const parameters = Object.entries({ tenant, channel, limit, ...more }).filter(([, value]) => value !== undefined)
  const path = `${route}?${new URLSearchParams(parameters as [string, string][])}`
  const isValidResponse = (json: unknown): boolean => json instanceof Object && ('answered' in json || 'node' in json)
  const response = requestAnyNode(server, {
    path,
    token: readUserToken(),
    timeoutMs: timeout * 1000,
    isValidResponse,
  })
  return JSON.parse((await awaitOutcome(response)).text)
}

/** Formats tables as lines of text, and skips empty tables. */
export const formatTables = (...tables: readonly PageTable[]): readonly string[] =>
  joinBlocks(...tables.map(({ head, rows }) => formatTable(head, rows)))

/**
 * Ends the command with status 1 if a node has not responded, so that scripts do not mistake a partial result for a
 * complete one.
 */
export const checkCoverage = (coverage: Coverage): void => {
  if (coverage.missing.length > 0) throw new CommandError(1, describeMissing(coverage))
}

/** Creates a command that queries the whole cluster, with flags that filter by tenant and channel. */
export const createSurveyCommand = (name: string, examples: readonly string[]): Command =>
  addServerFlags(createCommand(name, examples), surveySeconds)
    .addOption(new Option('--tenant <name>', 'filter by tenant').env('CARILLON_TENANT'))
    .option('--channel <name>', 'filter by channel; * is a wildcard')
    .option('--json', 'print JSON', false)
