// Runs docs/examples/co-editing in Chromium, with Yjs, CodeMirror, PostgreSQL and both of its backends.
import { randomUUID } from 'node:crypto'
import { request as send } from 'node:http'
import { join } from 'node:path'
import type { BrowserContext, Page } from 'playwright-core'
import tap, { type Test, test } from 'tap'
import { compare } from '../../support/compare.js'
import { jwtSecret } from '../../support/kinds-of-nodes.js'
import { until, waitLimitMs } from '../../support/until.js'
import { launch } from '../browser/view.js'
import { createBackend, createProject, languages } from './co-editing-backend.js'
import { readUser, shows, startServices, startWebServer } from './database-app.js'
import { readExample } from './markdown.js'
import { toJavaScript } from './project.js'

const main = `
  import { EditorView } from '@codemirror/view'
  import { CarillonProvider, useBus } from 'carillon/react'
  import { StrictMode } from 'react'
  import { createRoot } from 'react-dom/client'
  import { Editor } from './editor.tsx'
  function ExposeBus() {
    window.bus = useBus()
  }
  const root = createRoot(document.querySelector('main'))
  window.show = (isOpen) => root.render(
    <StrictMode><CarillonProvider servers={servers} user={user} tokenUrl="/api/token">
      <ExposeBus />
      {isOpen && <Editor id={query.id} userId={user} canEdit={query.role === 'editor'} />}
    </CarillonProvider></StrictMode>)
  show(true)
  window.findView = () => EditorView.findFromDOM(document.querySelector('main'))
  // The tabs poll only when a test skips time, so a poll cannot hide another bug.
  const { now } = Date
  window.skippedMs = 0
  window.pollClock = () => now() / 1e6 + skippedMs`

const services = await startServices(tap, readExample('co-editing/schema.sql'))
const { cluster, bus, db, setRole } = services
const findMemberships = async (user: string, ids: readonly string[]) =>
  (await db.query('SELECT id, role FROM members WHERE user_id = $1 AND id = ANY($2)', [user, ids])).rows
const currentUser = (request: Request) => ({ id: readUser(request.headers.get('cookie')) })
Object.assign(globalThis, { findMemberships, currentUser })
process.env['CARILLON_JWT_SECRET'] = jwtSecret

const folder = createProject(tap, {
  'main.jsx': main,
  'editor.tsx': readExample('co-editing/editor.tsx'),
  'sync-document.ts': readExample('co-editing/sync-document.ts').replaceAll('Date.now()', 'pollClock()'),
  'share-carets.ts': readExample('co-editing/share-carets.ts'),
  // The tokens expire several times during the longer tests.
  'route.js': toJavaScript(
    readExample('co-editing/token-route.ts')
      .replace(/^import .*'@\/.*/gm, '')
      .replace('secret:', 'expiresIn: 5, secret:'),
  ),
})
const backend = await createBackend(folder, services)
const { openTab, errors } = await startWebServer(tap, {
  folder,
  servers: cluster.urls,
  tokenRoute: (await import(join(folder, 'route.js'))).POST,
  api: (request, response) => {
    const { method, headers, url } = request
    const forwarded = send(backend.url + url, { method, headers, agent: false }, (reply) => {
      reply.pipe(response.writeHead(reply.statusCode ?? 502, reply.headers))
    })
    request.pipe(forwarded).on('error', () => response.headersSent || response.writeHead(502).end())
  },
})
const browser = await launch(tap)

const showsStatus = (page: Page, text: string) => shows(page, '[role=status]', text)
const readText = (page: Page) => page.evaluate<string>('findView().state.doc.toString()')
const allHave = (pages: readonly Page[], expected: string) =>
  Promise.all(pages.map((page) => until(`a tab has ${expected}`, async () => (await readText(page)) === expected)))

/** Counts the records in IndexedDB. Its transaction starts after the earlier writes have committed. */
const countDrafts = (page: Page) =>
  page.evaluate<number>(`new Promise((resolve) => {
    indexedDB.open('drafts').onsuccess = ({ target }) => {
      const request = target.result.transaction('edits').objectStore('edits').count()
      request.onsuccess = () => resolve(request.result)
    }
  })`)

/** Types at the end of the document. */
const type = async (page: Page, text: string): Promise<void> => {
  await page.locator('.cm-content').press('Control+End')
  await page.keyboard.type(text)
}

/** Creates a document. Its `join` makes a user a member, and opens it in a new browser profile, or in `context`. */
const createDocument = (t: Test) => {
  const id = randomUUID()
  const createContext = async (): Promise<BrowserContext> => {
    const context = await browser.newContext()
    context.setDefaultTimeout(waitLimitMs)
    t.teardown(() => void context.close().catch(() => {}))
    return context
  }
  const join = async (user: string, role = 'editor', context?: BrowserContext): Promise<Page> => {
    await setRole(user, id, role)
    const page = await openTab(context ?? (await createContext()), user, { id, role })
    await showsStatus(page, 'Saved')
    await until('it is connected', () => page.evaluate<boolean>("bus.status.type === 'connected'"))
    return page
  }
  const call = async (
    user: string,
    method: string,
    body: Uint8Array | null = null,
    pageUser = user,
  ): Promise<number> => {
    const headers = { cookie: `user=${user}`, 'content-type': 'application/octet-stream', connection: 'close' }
    return (await fetch(`${backend.url}/api/docs/${id}/updates?after=0&user_id=${pageUser}`, { method, headers, body }))
      .status
  }
  const measure = async (): Promise<{ rows: number; bytes: number; version: number }> => {
    const columns = 'count(*)::int AS rows, sum(length(data))::int AS bytes, max(version) AS version'
    return (await db.query(`SELECT ${columns} FROM doc_updates WHERE doc_id = $1`, [id])).rows[0]
  }
  return { id, join, call, measure }
}

/** A Yjs update without any edit. */
const emptyUpdate = new Uint8Array([0, 0])

for (const language of languages) {
  test(`the backend in ${language}`, async (t) => {
    await backend.restart(language)
    const { id, join, call, measure } = createDocument(t)
    const [ann, bob] = await Promise.all([join('ann'), join('bob')])
    let text = ''
    const append = async (page: Page, typed: string): Promise<void> => {
      text += typed
      await type(page, typed)
    }

    await t.test('delivers edits', async () => {
      await append(ann, 'Grüße 😀😀')
      await allHave([bob], text)
      await bob.locator('.cm-content').press('Control+End')
      await bob.keyboard.press('Backspace')
      text = 'Grüße 😀'
      await allHave([ann], text)
    })

    await t.test("refuses strangers, another user's page, the updates of readers, and malformed updates", async (t) => {
      await setRole('eve', id, 'reader')
      t.strictSame([await call('eve', 'GET'), await call('eve', 'PATCH', emptyUpdate)], [200, 403])
      t.strictSame([await call('stranger', 'GET'), await call('stranger', 'PATCH', emptyUpdate)], [403, 403])
      t.strictSame([await call('bob', 'GET', null, 'ann'), await call('bob', 'PATCH', emptyUpdate, 'ann')], [401, 401])
      t.equal(await call('ann', 'PATCH', emptyUpdate.subarray(1)), 400)
      t.equal(await call('ann', 'PATCH', Buffer.from('not an update')), 400)
    })

    await t.test('loses nothing in a crash between storing and publishing', async (t) => {
      const { version } = await measure()
      await backend.withFault('crash', async () => {
        await append(ann, '!')
        await until('the backend has crashed', backend.hasCrashed)
      })
      compare(t, (await measure()).version, '>', version, 'the update is stored')
      await showsStatus(ann, 'Cannot sync. Retrying…')
      await backend.restart(language)
      await allHave([ann, bob], text)
    })

    await t.test('an update that is never published arrives with the next one, or with a poll', async (t) => {
      const appendUnpublished = (key: string) =>
        backend.withFault('fail', async () => {
          const saved = ann.waitForResponse((response) => response.request().method() === 'PATCH')
          await append(ann, key)
          t.equal((await saved).status(), 204)
        })
      await showsStatus(ann, 'Saved')
      await appendUnpublished('a')
      await append(ann, 'b')
      await allHave([bob], text)

      await appendUnpublished('c')
      await bob.evaluate('skippedMs += 30_000')
      await allHave([bob], text)
    })

    await t.test('delivers a paste of 2 MiB', async (t) => {
      const pasted = `${'x'.repeat(1023)}\n`.repeat(2048)
      await ann.evaluate(`findView().dispatch({ changes: { from: 0, insert: ${JSON.stringify(pasted)} } })`)
      await until('it has arrived', async () => (await readText(bob)) === pasted + text)
      await bob.evaluate(`findView().dispatch({ changes: { from: 0, to: ${pasted.length} } })`)
      await allHave([ann], text)
      compare(t, (await measure()).bytes, '>', 2 ** 21)
    })

    await t.test('compacts while a user types, and drops the deleted text', async (t) => {
      await db.query('UPDATE doc_versions SET version = 498 WHERE doc_id = $1', [id])
      const { rows } = await measure()
      while ((await measure()).version < 502) await append(ann, 'd')
      await until('the paste is gone', async () => (await measure()).bytes < 1000)
      compare(t, (await measure()).rows, '<', rows)
      await allHave([bob, await join('eve', 'reader')], text)
    })
  })
}

test('a crash or a hang of pycrdt fails only its own request', async (t) => {
  await backend.restart('Python')
  const { id, call, measure } = createDocument(t)
  await setRole('ann', id, 'editor')
  const save = () => call('ann', 'PATCH', emptyUpdate)

  await backend.withFault('get_state', async () => t.equal(await save(), 500))
  await backend.withFault('hang', async () => t.equal(await save(), 500, 'the worker has a time limit'))
  t.equal((await measure()).rows, 0, 'an update that was not checked is not stored')
  t.equal(await save(), 204)

  await db.query('UPDATE doc_versions SET version = 499 WHERE doc_id = $1', [id])
  await backend.withFault('apply_update', async () => t.equal(await save(), 500))
  t.equal((await measure()).rows, 2, 'a failed compaction removes nothing')
  t.equal(await save(), 204)
})

test('a document that cannot be loaded says so, and hides its editor until it can', async (t) => {
  await backend.restart('JavaScript')
  const page = await createDocument(t).join('ann')
  await backend.kill()
  await page.reload()
  await showsStatus(page, 'Cannot load. Retrying…')
  t.notOk(await page.isVisible('.cm-content'))

  await backend.restart('JavaScript')
  await showsStatus(page, 'Saved')
  t.ok(await page.isVisible('.cm-content'))
})

test("an edit is not saved with the next user's cookie, and a saved document leaves nothing in the browser", async (t) => {
  await backend.restart('JavaScript')
  const { join, measure } = createDocument(t)
  const ann = await join('ann')
  const bob = await join('bob', 'editor', ann.context())
  await ann.evaluate("findView().dispatch({ changes: { from: 0, insert: 'by Ann' } })")
  await showsStatus(ann, 'Sign in again to continue.')
  t.notOk(await ann.isVisible('.cm-content'))

  const lastSave = ann.waitForResponse((response) => response.request().method() === 'PATCH')
  await ann.evaluate('show(false)')
  t.equal((await lastSave).status(), 401)
  t.strictSame([(await measure()).rows, await readText(bob)], [0, ''])

  await Promise.all([ann.close(), bob.close()])
  const back = await join('ann', 'editor', ann.context())
  t.strictSame([(await measure()).rows, await readText(back), await countDrafts(back)], [1, 'by Ann', 0])
})

test('the editor', async (t) => {
  await backend.restart('JavaScript')
  const { id, join, measure } = createDocument(t)
  let [ann, bob, eve] = await Promise.all([join('ann'), join('bob'), join('eve', 'reader')])

  await t.test('loses no keystroke of two typists, while each node is killed and then all restart', async (t) => {
    const typed = { a: 0, b: 0 }
    let isTyping = true
    const keepTyping = async (page: Page, key: keyof typeof typed): Promise<void> => {
      await page.focus('.cm-content')
      for (; isTyping; typed[key]++) await page.keyboard.press(key, { delay: 50 })
    }
    const typing = Promise.all([keepTyping(ann, 'a'), keepTyping(bob, 'b')])
    const count = (text: string) => ({ a: text.split('a').length - 1, b: text.split('b').length - 1 })
    const catchesUp = async (page: Page): Promise<void> => {
      const { a, b } = typed
      await until('the keystrokes arrive', async () => {
        const shown = count(await readText(page))
        return shown.a > a && shown.b > b
      })
    }

    for (const node of cluster.nodes) {
      await node.kill()
      await catchesUp(eve)
      node.start()
      await cluster.joined()
    }
    await cluster.stop()
    const { version } = await measure()
    await until('edits are stored without nodes', async () => (await measure()).version > version + 1)
    isTyping = false
    await typing
    await until('all is saved', async () => {
      await eve.evaluate('skippedMs += 30_000')
      return JSON.stringify(count(await readText(eve))) === JSON.stringify(typed)
    })
    for (const page of [ann, bob]) await showsStatus(page, 'Saved')

    // No message follows the restart, so only the gap tells the typists of each other's last edits.
    for (const node of cluster.nodes) node.start()
    await cluster.joined()
    await t.resolves(allHave([ann, bob], await readText(eve)))
  })

  await t.test('finds an edit between the first load and the subscription', async () => {
    const context = eve.context()
    await eve.close()
    let release = (): void => {}
    const released = new Promise<void>((resolve) => {
      release = resolve
    })
    await context.route('**/api/token', (route) => released.then(() => route.continue()))
    eve = await openTab(context, 'eve', { id, role: 'reader' })
    await showsStatus(eve, 'Saved')
    await ann.locator('.cm-content').fill('start')
    await allHave([bob], 'start')
    release()
    await allHave([eve], 'start')
  })

  await t.test('shows the carets of editors under their verified names', async () => {
    const moveUntilShown = (page: Page, names: string) =>
      until(`the carets of ${names} are shown`, async () => {
        for (const key of ['Home', 'End']) await page.locator('.cm-content').press(key)
        return (await eve.locator('.cm-ySelectionInfo').allTextContents()).sort().join().includes(names)
      })
    await moveUntilShown(ann, 'ann')
    await moveUntilShown(bob, 'ann,bob')

    // Each label must follow its caret when the two change places.
    for (const [first, last, names] of [
      [ann, bob, 'ann,bob'],
      [bob, ann, 'bob,ann'],
      [ann, bob, 'ann,bob'],
    ] as const) {
      await until(`the carets are in the order ${names}`, async () => {
        await first.locator('.cm-content').press('Home')
        await last.locator('.cm-content').press('End')
        return (await eve.locator('.cm-ySelectionInfo').allTextContents()).join() === names
      })
    }
  })

  await t.test('a reader can neither type nor publish, and an editor cannot publish updates', async (t) => {
    await type(eve, 'no')
    t.equal(await readText(eve), 'start')
    const publish = (page: Page, name: string) =>
      page.evaluate(`bus.publish('doc:${id}:${name}', {}).catch(({ code }) => code)`)
    t.strictSame(await Promise.all([publish(eve, 'carets'), publish(ann, 'updates')]), ['forbidden', 'forbidden'])
  })

  await t.test('saves offline edits after their tab was closed, and stores nothing on a later visit', async (t) => {
    const context = ann.context()
    await context.setOffline(true)
    await type(ann, ' offline')
    await showsStatus(ann, 'Cannot sync. Retrying…')
    const warning = ann.waitForEvent('dialog')
    await ann.close({ runBeforeUnload: true })
    t.equal((await warning).type(), 'beforeunload')
    await Promise.all([ann.waitForEvent('close'), (await warning).accept()])
    await bob.locator('.cm-content').press('Control+Home')
    await bob.keyboard.type('re')
    await allHave([eve], 'restart')

    await context.setOffline(false)
    ann = await join('ann', 'editor', context)
    await allHave([ann, bob, eve], 'restart offline')

    const { version } = await measure()
    const second = await join('ann', 'editor', context)
    await type(second, '.')
    await allHave([ann, eve], 'restart offline.')
    t.equal((await measure()).version, version + 1, 'the second tab has sent only its keystroke')
    await second.close()
  })

  await t.test('saves the last edit when it unmounts', async () => {
    await ann.evaluate("findView().dispatch({ changes: { from: 0, insert: '>' } }); show(false)")
    await allHave([eve], '>restart offline.')
    await ann.evaluate('show(true)')
    await showsStatus(ann, 'Saved')
  })

  await t.test('recovers from a paste above the limit when the user deletes it and reloads', async () => {
    const bytes = 17 * 2 ** 20
    const refused = ann.waitForResponse((response) => response.status() === 413)
    await ann.evaluate(`findView().dispatch({ changes: { from: 0, insert: 'x'.repeat(${bytes}) } })`)
    await refused
    await ann.evaluate(`findView().dispatch({ changes: { from: 0, to: ${bytes}, insert: '>' } })`)
    await countDrafts(ann)
    ann.on('dialog', (dialog) => dialog.accept())
    await ann.reload()
    await allHave([eve], '>>restart offline.')
  })

  await t.test('closes for a removed member, and for an editor who has become a reader', async (t) => {
    await setRole('eve', id)
    await setRole('bob', id, 'reader')
    await bus.revoke(['eve', 'bob'], { channels: `doc:${id}` })
    await shows(eve, 'main', 'No access.')
    await type(ann, '1')
    await allHave([bob], '>>restart offline.1')

    await type(bob, '2')
    await shows(bob, 'main', 'No access.')
    await until('the refused edit is deleted', async () => (await countDrafts(bob)) === 0)
    bob = await join('bob', 'reader', bob.context())
    t.equal(await readText(bob), '>>restart offline.1')
  })

  t.strictSame(errors, [])
})
