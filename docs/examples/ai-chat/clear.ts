// Deletes the messages of a chat. The new version keeps a running turn from undoing that.
import { notifyChatChanged } from 'carillon/ai-sdk'
import type { Bus } from 'carillon/client'
import { db } from '@/db'

export async function clearChat(bus: Bus, user: string, chatId: string) {
  await db.query("UPDATE chats SET messages = '[]', version = DEFAULT WHERE id = $1 AND owner = $2", [chatId, user])
  // If the nodes are down, the tabs load the chat when they reconnect.
  await notifyChatChanged(bus, { user, chatId }).catch(console.error)
}
