// A webhook route that keeps the tables of schema.sql. It needs `pg`, `standardwebhooks` and the Node.js runtime.
import pg from 'pg'
import { Webhook } from 'standardwebhooks'

const db = new pg.Pool({ connectionString: process.env.DATABASE_URL }).on('error', console.error)

/** @param {Request} request */
export async function POST(request) {
  const webhook = new Webhook(process.env.WEBHOOK_SECRET ?? '')
  const body = await request.text()
  try {
    webhook.verify(body, Object.fromEntries(request.headers))
  } catch {
    return new Response(null, { status: 401 })
  }
  const { rows } = await db.query("SELECT apply_events($1::jsonb->'events') AS status", [body])
  if (rows[0].status !== 409) return new Response(null, { status: rows[0].status })
  const stored = await db.query('SELECT version FROM webhook')
  return new Response(null, { status: 409, headers: { 'Stored-Version': stored.rows[0].version } })
}
