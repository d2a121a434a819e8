// Loads and changes a board. `db` is a `pg.Pool`. Call these functions after you have checked the user's permission.
import { bus, db } from '@/backend'

/** One statement reads the version and the cards, so they belong together. */
export async function loadBoard(id: string) {
  const cards =
    "SELECT coalesce(json_agg(card), '[]') FROM (SELECT id, title, list FROM cards WHERE board_id = $1) card"
  const { rows } = await db.query(`SELECT version, (${cards}) AS cards FROM boards WHERE id = $1`, [id])
  return rows[0]
}

/** Creates or replaces a card, or deletes it if `fields` is null. */
export async function changeCard(id: string, cardId: string, fields: { title: string; list: string } | null) {
  const card = fields && { id: cardId, title: fields.title, list: fields.list }
  const connection = await db.connect()
  let version: number
  try {
    await connection.query('BEGIN')
    // This locks the board's row, so the changes commit in the order of their versions.
    const increase = 'UPDATE boards SET version = version + 1 WHERE id = $1 RETURNING version'
    const { rows } = await connection.query(increase, [id])
    version = rows[0].version
    const upsert =
      'INSERT INTO cards VALUES ($1, $2, $3, $4) ON CONFLICT (board_id, id) DO UPDATE SET title = $3, list = $4'
    if (card) await connection.query(upsert, [id, cardId, card.title, card.list])
    else await connection.query('DELETE FROM cards WHERE board_id = $1 AND id = $2', [id, cardId])
    await connection.query('COMMIT')
    connection.release()
  } catch (error) {
    connection.release(true) // Closes the connection, which rolls back.
    throw error
  }
  // The change is committed, so a failed publish only delays it.
  await bus.publish(`board:${id}:changes`, { version, cardId, card }, { timeoutMs: 2000 }).catch(console.error)
}
