// A PostgreSQL server on which each test gets a database of its own.
import pg from 'pg'
import tap, { type Test } from 'tap'
import { outboxSchema } from '../../../src/server/outbox/schema.js'
import { Site } from '../tryton/site.js'

export const site = await Site.withPostgres(tap)
let databases = 0

export const openSession = async (t: Test, url: string): Promise<pg.Client> => {
  const session = new pg.Client(url).on('error', () => {})
  await session.connect()
  t.teardown(() => session.end())
  return session
}

export const createDatabase = async (t: Test, schema = outboxSchema) => {
  databases++
  const name = `test${databases}`
  const server = await openSession(t, `${site.databaseUrl}/postgres`)
  await server.query(`CREATE DATABASE ${name}`)
  const url = `${site.databaseUrl}/${name}`
  const db = await openSession(t, url)
  await db.query(schema)
  return { name, url, db }
}

export const insert = (n: number, channel = 'inbox:orders'): string =>
  `INSERT INTO outbox (channel, message) VALUES ('${channel}', '{"n": ${n}}');`

export const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i + 1)
