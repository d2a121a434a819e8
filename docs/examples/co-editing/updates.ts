// The routes that load and store a document's updates. They need `express`, `pg` and `yjs`.
//
// `db` is a `pg.Pool`, and `bus` has an API key that may publish to `doc:*`. Mount the router after your login
// middleware, which must respond with status 401 to a user who is signed out.
import express from 'express'
import * as Y from 'yjs'
import { bus, db } from '@/backend'
import { findMemberships } from '@/members'

export const updates = express.Router()

// Tabs share their cookies, so an edit could otherwise be saved for whoever has signed in since the page has opened.
updates.use('/api/docs/:id/updates', (req, res, next) => {
  if (req.query.user_id !== String(res.locals.user.id)) return res.sendStatus(401)
  next()
})

updates.get('/api/docs/:id/updates', async (req, res) => {
  const [member] = await findMemberships(res.locals.user.id, [req.params.id])
  if (!member) return res.sendStatus(403)
  const rows = await readUpdates(member.id, Number(req.query.after))
  res.set('Cache-Control', 'no-store')
  res.json(rows.map(({ version, data }) => ({ version, update: data.toString('base64') })))
})

updates.patch('/api/docs/:id/updates', express.raw({ limit: '16mb' }), async (req, res) => {
  const [member] = await findMemberships(res.locals.user.id, [req.params.id])
  if (member?.role !== 'editor') return res.sendStatus(403)
  try {
    Y.decodeUpdate(req.body) // A malformed update would keep everybody from loading the document.
  } catch {
    return res.sendStatus(400)
  }

  const { rows } = await db.query('SELECT store_update($1, $2) AS version', [member.id, req.body])
  const { version } = rows[0]
  const header = Buffer.alloc(4)
  header.writeUInt32BE(version)
  const message = req.body.length <= 32_768 ? Buffer.concat([header, req.body]) : header
  // The update is stored, so a failed publish only delays it.
  await bus.publish(`doc:${member.id}:updates`, message, { timeoutMs: 2000 }).catch(console.error)
  if (version % 500 === 0) await compact(member.id)
  res.sendStatus(204)
})

async function readUpdates(id: string, after: number) {
  const sql = 'SELECT version, data FROM doc_updates WHERE doc_id = $1 AND version > $2 ORDER BY version'
  return (await db.query(sql, [id, after])).rows
}

/**
 * Replaces a document's rows with one snapshot, which also drops the deleted text. The snapshot is an ordinary update
 * with the version of the last row, so browsers need no code for it, and users can keep typing meanwhile.
 */
async function compact(id: string) {
  const rows = await readUpdates(id, 0)
  const doc = new Y.Doc()
  for (const { data } of rows) Y.applyUpdate(doc, data)
  await db.query('SELECT store_snapshot($1, $2, $3)', [id, rows.at(-1).version, Y.encodeStateAsUpdate(doc)])
}
