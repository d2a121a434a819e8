// Shares carets and selections with the awareness protocol of `y-protocols`. A lost caret needs no handling, because
// each tab repeats its own about every 15 seconds. The caret of a closed tab disappears after 30 seconds.
import type { Bus } from 'carillon/client'
import {
  type Awareness,
  applyAwarenessUpdate,
  encodeAwarenessUpdate,
  modifyAwarenessUpdate,
} from 'y-protocols/awareness'
import type { Access } from './sync-document.js'

/** Shares the carets until you destroy the document. */
export function shareCarets(
  // biome-ignore lint/suspicious/noExplicitAny: the client may have any declared channels
  bus: Bus<any>,
  awareness: Awareness,
  { id, canEdit }: Access,
) {
  const channel = `doc:${id}:carets`
  const subscription = bus.subscribe<Uint8Array>(channel, (event) => {
    if (event.type === 'gap') return
    // Show the verified sender, and not a name or a color that the other browser has chosen.
    const user = { name: event.sender, color: chooseColor(event.sender) }
    const rename = (state: { cursor: unknown } | null) => state && { cursor: state.cursor, user }
    applyAwarenessUpdate(awareness, modifyAwarenessUpdate(event.message, rename), 'remote')
  })
  awareness.on('destroy', () => void subscription.close())

  let isScheduled = false
  function send() {
    isScheduled = false
    const update = encodeAwarenessUpdate(awareness, [awareness.clientID])
    bus.publish(channel, update, { ephemeral: true, ttlMs: 1000 }).catch(console.error)
  }
  awareness.on('update', (_changes: unknown, origin: unknown) => {
    if (origin !== 'local' || !canEdit || isScheduled) return
    isScheduled = true
    setTimeout(send, 200)
  })
}

/** Each user needs a color of their own, because y-codemirror.next 0.3.6 tells carets apart only by that. */
function chooseColor(name = '') {
  const hash = [...name].reduce((sum, char) => Math.imul(sum ^ char.charCodeAt(0), 16777619), 7)
  return `#${(hash & 0xbfbfbf).toString(16).padStart(6, '0')}`
}
