// What `carillon clients`, `top` and `history` share: asking an operator's route, and printing its answer.
import { type Command, Option } from 'commander'
import { describeMissing, type PageTable } from '../admin/page/tables.js'
import { askAnyNode } from '../client/ask-node.js'
import type { Coverage } from '../core/inspection.js'
import { awaitOutcome, tokenOfUser } from './client.js'
import { addServerFlags, createCommand, type ServerFlags } from './flags.js'
import { CommandError, formatTable, joinBlocks } from './terminal.js'

/** The default of `--timeout`. A busy node takes a while to count, and then waits for the nodes that do not answer. */
export const surveySeconds = 30

export interface InspectFlags extends Omit<ServerFlags, 'tenant'> {
  readonly tenant?: string
  readonly channel?: string
  readonly limit?: number
  readonly json: boolean
}

/** Requests a route from the first node that answers. The query has the filters in `flags`, and those in `more`. */
export const inspect = async <T>(route: string, flags: InspectFlags, more: object): Promise<T> => {
  const { server, timeout, tenant, channel, limit } = flags
  const given = Object.entries({ tenant, channel, limit, ...more }).filter(([, value]) => value !== undefined)
  const path = `${route}?${new URLSearchParams(given as [string, string][])}`
  const isAnswer = (json: unknown): boolean => json instanceof Object && ('answered' in json || 'node' in json)
  const answer = askAnyNode(server, { path, token: tokenOfUser(), timeoutMs: timeout * 1000, isAnswer })
  return JSON.parse((await awaitOutcome(answer)).text)
}

/** Returns the lines of the tables that have rows. */
export const formatTables = (...tables: readonly PageTable[]): readonly string[] =>
  joinBlocks(...tables.map(({ head, rows }) => formatTable(head, rows)))

/** Ends the command with status 1 if a node has not answered, so that no script takes a part for the whole. */
export const checkCoverage = (coverage: Coverage): void => {
  if (coverage.missing.length > 0) throw new CommandError(1, describeMissing(coverage))
}

/** Creates a command that asks the whole cluster, with the flags that narrow its question. */
export const createSurveyCommand = (name: string, examples: readonly string[]): Command =>
  addServerFlags(createCommand(name, examples), surveySeconds)
    .addOption(new Option('--tenant <name>', 'filter by tenant').env('CARILLON_TENANT'))
    .option('--channel <name>', 'filter by channel; * is a wildcard')
    .option('--json', 'print JSON', false)
