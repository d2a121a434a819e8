// The chat route's `load` and `save`, for the table `chats` in PostgreSQL.
import type { UIMessage } from 'ai'
import pg from 'pg'

export const db = new pg.Pool({ connectionString: process.env.DATABASE_URL }).on('error', console.error)

type Chat = { user: string; chatId: string }

export async function loadChat({ user, chatId }: Chat) {
  const { rows } = await db.query('SELECT owner, messages, version FROM chats WHERE id = $1', [chatId])
  if (rows.length === 0) return undefined // A new chat.
  if (rows[0].owner !== user) return new Response('There is no such chat.', { status: 404 })
  return { messages: rows[0].messages as UIMessage[], version: rows[0].version as string }
}

type Change = Chat & { messages: UIMessage[]; version?: string }

const insert = 'INSERT INTO chats (id, messages, owner) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING'
const update = 'UPDATE chats SET messages = $2, version = DEFAULT WHERE id = $1 AND version = $3'

export async function saveChat({ user, chatId, messages, version }: Change) {
  const json = JSON.stringify(messages)
  const isNew = version === undefined
  const result = isNew ? await db.query(insert, [chatId, json, user]) : await db.query(update, [chatId, json, version])
  return result.rowCount === 1
}
