// Connections to PostgreSQL, for the outbox and for the bridge to Tryton's databases.
import type { Socket } from 'node:net'
import type pg from 'pg'
import { NodeError } from '../../shared/errors.js'

export interface PostgresOptions {
  readonly connectMs: number
  /** How long PostgreSQL may take to respond to a query. A failover can leave a connection silent. */
  readonly responseTimeoutMs: number
  /** The pause before a new connection, which doubles with each failure. */
  readonly reconnectMs: { readonly first: number; readonly max: number }
}

/** Loads the package `pg`. It is optional, so bundlers must not follow the import. Tests pass their own `load`. */
export const loadPg = async (
  load = (name: string): Promise<{ default: typeof pg }> => import(/* webpackIgnore: true */ name),
): Promise<typeof pg> => {
  try {
    return (await load('pg')).default
  } catch (error) {
    const advice = 'run "npm install pg", with --global if Carillon is installed globally'
    throw new NodeError('bad_option', `--outbox and --tryton-listen need a missing package: ${advice}`, {
      cause: error,
    })
  }
}

/**
 * Creates a client without connecting it. The caller ends it by destroying `socket`, because PostgreSQL's closing
 * handshake would wait for a server that may no longer respond.
 */
export const createPgClient = async (url: string, socket: Socket, options: PostgresOptions): Promise<pg.Client> => {
  const { Client } = await loadPg()
  return new Client({
    connectionString: url,
    application_name: 'carillon',
    keepAlive: true,
    stream: () => socket,
    connectionTimeoutMillis: options.connectMs,
    query_timeout: options.responseTimeoutMs,
  })
}

/** Returns a random pause before the next attempt. All nodes lose a database together, and should not retry together. */
export const computeReconnectMs = (
  { reconnectMs }: Pick<PostgresOptions, 'reconnectMs'>,
  failures: number,
  random: () => number,
): number => {
  const backoffMs = Math.min(reconnectMs.max, reconnectMs.first * 2 ** failures)
  const jitter = 0.5 + random() / 2
  return backoffMs * jitter
}
