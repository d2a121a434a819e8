// Keeps a Yjs document in sync with the backend. It needs `yjs` and `lib0`, and works with any editor that has a
// binding for Yjs. An edit stays in `unsaved` and in IndexedDB until the backend has confirmed it.
import type { Bus } from 'carillon/client'
import { fromBase64 } from 'lib0/buffer'
import * as idb from 'lib0/indexeddb'
import * as Y from 'yjs'

export type Status = 'loading' | 'unavailable' | 'saved' | 'saving' | 'failing' | 'signedOut' | 'denied'
export type Access = { id: string; userId: string; canEdit: boolean }
type Stored = { version: number; update: string }
type Key = (string | number)[]

const pollMs = 30_000
const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/**
 * Syncs `doc` until you destroy it, or until the status is `denied`. Show the editor only while it is `saved`, `saving`
 * or `failing`.
 */
export async function syncDocument(
  // biome-ignore lint/suspicious/noExplicitAny: the client may have any declared channels
  bus: Bus<any>,
  doc: Y.Doc,
  { id, userId, canEdit }: Access,
  onStatus: (status: Status) => void,
) {
  const unsaved = new Map<Key, Uint8Array>()
  const drafts = openDrafts(userId, id)
  const early = new Set<number>() // Versions that have arrived before an earlier one.
  let version = 0 // The tab has every update up to this one.
  let edits = 0
  let loadAt = 0
  let httpStatus = 0 // That of the latest response.
  let isLoaded = false
  let isSignedOut = false
  let isDenied = false

  function advance(to: number) {
    version = Math.max(version, to)
    while (early.has(version + 1)) version++
    for (const each of early) if (each <= version) early.delete(each)
  }

  async function request(query: string, init?: RequestInit) {
    const url = `/api/docs/${id}/updates?user_id=${encodeURIComponent(userId)}${query}`
    const response = await fetch(url, { ...init, redirect: 'error', signal: AbortSignal.timeout(60_000) })
    httpStatus = response.status
    if (httpStatus === 403) isDenied = true
    if (!response.ok) throw new Error(`the backend responded with status ${response.status}`)
    return response
  }

  async function load() {
    loadAt = Date.now() + pollMs
    const restored = canEdit && !isLoaded ? await drafts.list() : []
    const rows: Stored[] = await (await request(`&after=${version}`)).json()
    for (const { update } of rows) Y.applyUpdate(doc, fromBase64(update), 'remote')
    advance(rows.at(-1)?.version ?? 0)

    if (restored.length > 0 && !doc.isDestroyed) {
      // The drafts come second, so they cause one update, with only the edits that the backend lacks.
      Y.applyUpdate(doc, Y.mergeUpdates(restored.map(({ v }) => v)), 'drafts')
      for (const { k } of restored) drafts.remove(k)
    }
    isLoaded = true
  }

  async function save() {
    const keys = [...unsaved.keys()]
    const body = new Uint8Array(Y.mergeUpdates([...unsaved.values()]))
    await request('', { method: 'PATCH', headers: { 'Content-Type': 'application/octet-stream' }, body })
    for (const key of keys) {
      unsaved.delete(key)
      drafts.remove(key)
    }
  }

  doc.on('update', (update, origin) => {
    if (origin === 'remote') return
    const key = [userId, id, doc.clientID, edits++]
    unsaved.set(key, update)
    drafts.put(key, update)
  })
  const subscription = bus.subscribe<Uint8Array>(`doc:${id}:updates`, ({ message }) => {
    if (message && message.length > 4) {
      Y.applyUpdate(doc, message.subarray(4), 'remote')
      early.add(new DataView(message.buffer).getUint32(0))
      advance(version)
    } else loadAt = 0 // A gap, or a large update.
  })
  // The second load finds what was stored between the first load and the subscription.
  subscription.ready.then(
    () => {
      loadAt = 0
    },
    () => {},
  )
  subscription.done.catch(() => {
    isDenied = true
  })
  const warnIfUnsaved = (event: Event) => unsaved.size > 0 && event.preventDefault()
  addEventListener('beforeunload', warnIfUnsaved)

  while (!doc.isDestroyed && !isDenied) {
    try {
      if (Date.now() >= loadAt || early.size > 0) await load()
      if (unsaved.size > 0) await save()
      isSignedOut = false
      if (!doc.isDestroyed) onStatus(unsaved.size > 0 ? 'saving' : 'saved')
      await sleep(200)
    } catch (error) {
      console.error(error)
      if (isDenied) break
      const failure = isLoaded ? 'failing' : 'unavailable'
      if (httpStatus === 401) isSignedOut = true
      if (!doc.isDestroyed) onStatus(isSignedOut ? 'signedOut' : failure)
      loadAt = 0
      await sleep(1000 + 2000 * Math.random())
    }
  }

  removeEventListener('beforeunload', warnIfUnsaved)
  void subscription.close()
  if (!doc.isDestroyed) onStatus('denied')
  if (unsaved.size > 0) await save().catch(console.error)
  if (httpStatus === 403) drafts.clear()
}

/** Keeps a user's unsaved edits of a document in IndexedDB. If that fails, the user can still edit. */
function openDrafts(userId: string, id: string) {
  const opened = idb.openDB('drafts', (db) => db.createObjectStore('edits'))
  const use = <Result>(act: (store: IDBObjectStore) => Promise<Result>) =>
    opened.then((db) => act(db.transaction('edits', 'readwrite').objectStore('edits'))).catch(console.error)
  const all = idb.createIDBKeyRangeBound([userId, id], [userId, id, []], false, false)
  return {
    list: async () => (await use((store) => idb.getAllKeysValues(store, all))) ?? [],
    put: (key: Key, update: Uint8Array) => void use((store) => idb.rtop(store.put(update, key))),
    remove: (key: Key) => void use((store) => idb.del(store, key)),
    clear: () => void use((store) => idb.del(store, all)),
  }
}
