// Helpers for the commands that connect to running nodes: they create a client, and convert its errors to messages and
// exit codes.

import { type NodeResponse, requestAnyNode } from '../../sdk/client/direct-request.js'
import {
  CarillonError,
  type Client,
  type ConnectOptions,
  connect,
  RefusedError,
  type Revoked,
  type SubscriptionStatus,
  UnreachableError,
} from '../../sdk/client/index.js'
import { CommandError, printMessage } from './terminal.js'

/**
 * Returns the token or API key in CARILLON_TOKEN. There is no flag for it, because every user can read a process's
 * arguments.
 */
export const readUserToken = (): string | undefined => process.env['CARILLON_TOKEN'] || undefined

/** Creates the client for a command. */
export const createClient = (options: ConnectOptions): Client => connect({ ...options, token: readUserToken() })

/** Requests `/cluster` from each server in turn, and returns the first response. */
export const requestCluster = (servers: readonly string[], timeoutMs: number): Promise<NodeResponse> => {
  const isValidResponse = (json: unknown): boolean =>
    Array.isArray((json as { readonly members?: unknown } | undefined)?.members)
  return requestAnyNode(servers, { path: '/cluster', token: readUserToken(), timeoutMs, isValidResponse })
}

/** Returns extra advice to append to an error's message, such as which line of the input failed. */
type GetAdvice = (error: CarillonError) => string | undefined

/**
 * Awaits a call of the client library, and converts its error into a `CommandError`, which ends the command with a
 * message.
 */
export const awaitOutcome = <T>(call: Promise<T>, getAdvice?: GetAdvice): Promise<T> =>
  call.catch((error) => Promise.reject(toCommandError(error, getAdvice)))

const tokenHint = '\nSet CARILLON_TOKEN to a token or an API key. To sign a token, run `carillon token`.'

const startHint = '\nStart a local cluster with `carillon cluster`, or connect to a running one with --server URL.'

/**
 * Converts an error of the client library to a `CommandError` with advice for the user. The exit code is 3 if no node
 * was reachable, and otherwise 1. `getAdvice` may supply a note to append. Other errors are returned unchanged.
 */
export const toCommandError = (error: unknown, getAdvice?: GetAdvice): unknown => {
  if (!(error instanceof CarillonError)) return error
  const location = getAdvice?.(error)
  const needsToken = error instanceof RefusedError && error.code === 'unauthorized' && readUserToken() === undefined
  const message = needsToken ? `${error.server} refused: authentication is required` : error.message
  const hint = needsToken ? tokenHint : ''
  const suffix = location === undefined ? hint : ` (${location})`
  const isDown =
    error instanceof UnreachableError && error.reason.split('; ').every((why) => why.includes('connection refused'))
  const exitCode = error.code === 'unreachable' ? 3 : 1
  return new CommandError(exitCode, message + suffix + (isDown ? startHint : ''), { cause: error })
}

/**
 * Returns a status listener that prints which server the subscription uses. It reports an outage only if the first
 * attempt to reconnect has failed, too.
 */
export const createStatusReporter = (channels: readonly string[]): ((status: SubscriptionStatus) => void) => {
  let connectedServer = ''
  let waitCount = 0
  return (status) => {
    if (status.type === 'ended') return
    if (status.type === 'waiting') {
      waitCount++
      if (waitCount === 2) printMessage(`carillon: reconnecting: ${status.server}: ${status.reason}`)
      return
    }
    const { server } = status
    if (connectedServer === '') printMessage(`carillon: subscribed to ${channels.join(', ')} at ${server}`)
    else if (connectedServer !== server || waitCount > 1) printMessage(`carillon: reconnected to ${server}`)
    connectedServer = server
    waitCount = 0
  }
}

/** Fails with exit status 1 if a node has not confirmed or saved a change. `what` names the change in the message. */
export const requireConfirmation = ({ missing, unsaved }: Revoked, what: string): void => {
  const problems = [
    missing.length > 0 && `not confirmed by ${missing.join(', ')}. Those nodes apply the ${what} when they rejoin.`,
    unsaved?.length &&
      `not saved to disk by ${unsaved.join(', ')}. Give those nodes a --state-file, or read in their logs why it fails.`,
  ].filter(Boolean)
  if (problems.length > 0) throw new CommandError(1, problems.join('\ncarillon: '))
}
