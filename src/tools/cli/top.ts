// `carillon top`: ranks the channels, tenants and users of the whole cluster.
import { setTimeout as sleep } from 'node:timers/promises'
import { type Command, Option } from 'commander'
import { describeMissing, topTable } from '../../server/admin/page/tables.js'
import { rowLimits, type Top, topKinds, topOrders } from '../../shared/inspection.js'
import { numberParser } from './flags.js'
import { checkCoverage, createSurveyCommand, formatTables, type InspectFlags, inspect } from './inspect.js'
import { CommandError, print, showScreen } from './terminal.js'

interface TopFlags extends InspectFlags {
  readonly sort: string
  readonly once: boolean
}

const formatTop = (top: Top): readonly string[] => {
  const lines = formatTables(...topKinds.map((kind) => topTable(top, kind)))
  return lines.length > 0 ? lines : ['No matching channels with messages or subscribers.']
}

/**
 * Runs `carillon top`. On a terminal it refreshes the ranking until interrupted, and keeps the last ranking on screen
 * if a query fails. With `--json` or `--once`, or in a pipe, it prints the ranking once.
 */
const top = async (flags: TopFlags): Promise<void> => {
  const fetchTop = (): Promise<Top> => inspect('/top', flags, { sort: flags.sort })
  const first = await fetchTop()
  if (flags.json || flags.once || !process.stdout.isTTY) {
    await print(flags.json ? JSON.stringify(first) : formatTop(first).join('\n'))
    return checkCoverage(first)
  }

  let response = first
  let problem = ''
  let pauseMs = 0
  for (;;) {
    const title = problem || describeMissing(response) || `Sorted by ${flags.sort}. Press Ctrl-C to quit.`
    await showScreen([title, '', ...formatTop(response)])
    await sleep(pauseMs)
    const startMs = performance.now()
    try {
      response = await fetchTop()
      problem = ''
    } catch (error) {
      if (!(error instanceof CommandError)) throw error
      problem = `Showing stale data: ${error.message}`
    }
    // Pause for at least as long as the query took, so that a large cluster does not spend all its time on these
    // queries.
    pauseMs = Math.max(1000, performance.now() - startMs)
  }
}

export const command = (): Command =>
  createSurveyCommand('top', ['carillon top', 'carillon top --sort bytes', 'carillon top --channel user:42 --once'])
    .description('Show the busiest channels, tenants and users. Requires the admin permission.')
    .addOption(new Option('--sort <column>', 'column to sort by').choices(topOrders).default('rate'))
    .option('--limit <number>', 'maximum rows per table', numberParser(1, rowLimits.top[1], true), rowLimits.top[0])
    .option('--once', 'print once instead of refreshing (the default in a pipe)', false)
    .action(top)
