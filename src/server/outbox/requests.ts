// Turns rows of the outbox into requests of the HTTP API, and says what each response means for its rows.
import type { RetentionRules } from '../../core/channels/retention-rules.js'
import { type Code, errorRowOf } from '../../shared/errors.js'
import type { Row } from './table.js'

export const requestLimits = {
  /** How many consecutive removals are confirmed at the same time. Their order makes no difference. */
  concurrentRemovals: 100,
}

export interface Request {
  readonly path: string
  readonly body: string
}

export interface Response {
  readonly status: number
  readonly text: string
}

/** `refused` rows would be refused again. `blocked` rows are retried, and all later rows wait for them. */
export type Verdict = { readonly type: 'applied' } | { readonly type: 'refused' | 'blocked'; readonly reason: string }

/** Rows that are handled together: at least one, all with the same action and tenant. */
export type Run = readonly [Row, ...Row[]]

const maxRunLengthOf = ({ action }: Row): number => {
  if (action === 'publish') return Number.POSITIVE_INFINITY
  return action === 'revoke' ? requestLimits.concurrentRemovals : 1
}

export const splitIntoRuns = (rows: readonly Row[]): readonly Run[] => {
  const runs: [Row, ...Row[]][] = []
  for (const row of rows) {
    const run = runs.at(-1)
    const continues = run?.[0].action === row.action && run[0].tenant === row.tenant
    if (continues && run.length < maxRunLengthOf(row)) run.push(row)
    else runs.push([row])
  }
  return runs
}

export interface RowLimits {
  readonly maxMessageBytes: number
  readonly rules: RetentionRules
}

/** Returns why a row must not be turned into a request, or undefined if it may. */
export const findDefect = ({ action, tenant, channel, bytes }: Row, limits: RowLimits): string | undefined => {
  if (action !== 'publish') return action === 'purge' ? undefined : 'action must be publish, revoke or purge'
  if (bytes > limits.maxMessageBytes) return `a message is at most ${limits.maxMessageBytes} bytes`
  const isEphemeral = limits.rules.of(tenant, channel ?? '').kind === 'ephemeral'
  return isEphemeral ? 'a retention rule makes this channel ephemeral, so no node would store the message' : undefined
}

/** The message stays text, because parsing it would round large numbers. */
const formatItem = ({ channel, key, message }: Row): string =>
  `{"channel":${JSON.stringify(channel)},"key":${JSON.stringify(key)},"message":${message}}`

const formatSelection = ({ action, user, channel, key }: Row): string => {
  const list = channel?.endsWith('*') ? 'patterns' : 'channels'
  return JSON.stringify({ key, ...(action === 'revoke' && { user }), ...(channel !== null && { [list]: [channel] }) })
}

/** Returns the request for a run of publishes, or for a single removal or purge. */
export const toRequest = (rows: Run): Request => {
  const [first] = rows
  const path = `/${encodeURIComponent(first.tenant)}/bus/${first.action}`
  const body = first.action === 'publish' ? `{"messages":[${rows.map(formatItem)}]}` : formatSelection(first)
  return { path, body }
}

/** A removal is never skipped, because a later row could then reach the removed user. */
export const judge = ({ action }: Row, { status, text }: Response): Verdict => {
  if (status !== 200) {
    const { code, message }: { code: Code; message: string } = JSON.parse(text).error
    const isFinal = action !== 'revoke' && !errorRowOf(code).retry
    return { type: isFinal ? 'refused' : 'blocked', reason: message }
  }

  // Each node applies a publish or purge at its position in the log, so only a removal needs their confirmation.
  const missing: readonly string[] = action === 'revoke' ? JSON.parse(text).missing : []
  if (missing.length === 0) return { type: 'applied' }
  return { type: 'blocked', reason: `the removal is not confirmed by ${missing.join(', ')}` }
}
