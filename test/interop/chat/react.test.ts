// The React hook in Chromium: its chat id changes while a request is on its way, or its user is not known yet.
import { build } from 'esbuild'
import { type Test, test } from 'tap'
import { type ChatRoute, createChatRoute } from '../../../src/sdk/ai-sdk/index.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launch, openPage } from '../browser/view.js'
import { projectWith } from '../docs/project.js'
import { becomes, connectTo, serveApp, storeIn } from './chats.js'

const app = (url: string): string => `
  import { useCarillonChat } from 'carillon/ai-sdk/react'
  import { connect } from 'carillon/client'
  import { useState } from 'react'
  import { createRoot } from 'react-dom/client'

  const bus = connect({ servers: ['${url}'] })
  function App() {
    const [id, setId] = useState('first')
    const [unsentIn, setUnsentIn] = useState('')
    const { sendMessage, isLoading } = useCarillonChat({ id, bus, onUnsent: () => setUnsentIn(id) })
    return <>
      <button id="send" onClick={() => sendMessage({ text: 'Hello' })}>Send</button>
      <button id="switch" onClick={() => setId('second')}>Switch</button>
      <output>{id}</output>
      <output>{unsentIn}</output>
      <p>{isLoading ? 'loading' : 'loaded'}</p>
    </>
  }
  createRoot(document.querySelector('main')).render(<App />)`

const appWithLogin = (url: string): string => `
  import { useCarillonChat } from 'carillon/ai-sdk/react'
  import { CarillonProvider } from 'carillon/react'
  import { StrictMode, useState } from 'react'
  import { createRoot } from 'react-dom/client'

  window.senders = []
  function Chat({ user }) {
    const fetchAsUser = (url, init) => {
      senders.push(user ?? 'nobody')
      return fetch(url, init)
    }
    const { sendMessage, messages, status } = useCarillonChat({ id: 'first', fetch: fetchAsUser })
    return <>
      <button id="send" onClick={() => sendMessage({ text: 'Hello' })}>Send</button>
      <p>{status} {messages.length}</p>
    </>
  }
  function App() {
    const [user, setUser] = useState()
    return <CarillonProvider servers={['${url}']} user={user} isUserLoading={!user}>
      <button id="login" onClick={() => setUser('ann')}>Log in</button>
      <Chat user={user} />
    </CarillonProvider>
  }
  createRoot(document.querySelector('main')).render(<StrictMode><App /></StrictMode>)`

const appWithSession = (url: string): string => `
  import { useCarillonChat } from 'carillon/ai-sdk/react'
  import { CarillonProvider } from 'carillon/react'
  import { createRoot } from 'react-dom/client'

  const token = () => new Promise((resolve) => { window.giveToken = resolve })
  function Chat() {
    const { messages, isLoading } = useCarillonChat({ id: 'first' })
    return <p>{isLoading ? 'loading' : messages.length}</p>
  }
  createRoot(document.querySelector('main')).render(
    <CarillonProvider servers={['${url}']} user="ann" token={token}><Chat /></CarillonProvider>)`

const openApp = async (t: Test, contents: string, route: ChatRoute) => {
  const stdin = { contents, loader: 'tsx', resolveDir: projectWith(t, {}) } as const
  const options = { stdin, bundle: true, write: false, preserveSymlinks: true, jsx: 'automatic' } as const
  const { outputFiles } = await build({ ...options, tsconfigRaw: {} })
  const origin = await serveApp(t, route, { '/app.js': outputFiles[0]?.text ?? '' })
  const page = await openPage(t, await launch(t))
  await page.goto(`${origin}/app`)
  return page
}

test('a chat that is no longer shown calls its own callbacks, and the next chat says when it is loading', async (t) => {
  const node = await startNode(t, { corsOrigin: ['*'] })
  let refuse: (() => void) | undefined
  let finishLoad: (() => void) | undefined
  const secondLoad = new Promise<undefined>((resolve) => {
    finishLoad = () => resolve(undefined)
  })
  const route = createChatRoute({
    bus: connectTo(t, node.url),
    ...storeIn(new Map()),
    load: ({ chatId }) => (chatId === 'second' ? secondLoad : undefined),
    authorize: () =>
      new Promise((resolve) => {
        refuse = () => resolve(new Response(null, { status: 429 }))
      }),
    respond: () => new ReadableStream(),
  })

  const page = await openApp(t, app(node.url), route)
  const outputs = () => page.locator('output').allTextContents()
  await page.click('#send')
  await until('the route has the question', () => refuse !== undefined)
  await becomes(() => page.textContent('p'), 'loaded')
  await page.click('#switch')
  await becomes(outputs, ['second', ''])
  t.equal(await page.textContent('p'), 'loading')
  finishLoad?.()
  await becomes(() => page.textContent('p'), 'loaded')
  refuse?.()
  await t.resolves(becomes(outputs, ['second', 'first']))
})

test('a chat neither loads nor sends before the provider knows the user, and then does both', async (t) => {
  const node = await startNode(t, { corsOrigin: ['*'] })
  const respond = () => ReadableStream.from([{ type: 'data-answer', data: 42 } as const])
  const route = createChatRoute({ bus: connectTo(t, node.url), ...storeIn(new Map()), respond })
  const page = await openApp(t, appWithLogin(node.url), route)

  await page.click('#send')
  await becomes(() => page.textContent('p'), 'submitted 1')
  t.strictSame(await page.evaluate('senders'), [])

  await page.click('#login')
  await becomes(() => page.textContent('p'), 'ready 2')
  t.strictSame(await page.evaluate('[...new Set(senders)]'), ['ann'])
})

test('a chat shows nothing while the provider knows that its user is signed out', async (t) => {
  const node = await startNode(t, { corsOrigin: ['*'] })
  const route = createChatRoute({
    bus: connectTo(t, node.url),
    ...storeIn(new Map()),
    load: () => ({ version: 1, messages: [{ id: 'q', role: 'user', parts: [] }] }),
    respond: () => new ReadableStream(),
  })
  const page = await openApp(t, appWithSession(node.url), route)
  await becomes(() => page.textContent('p'), '1')
  await page.waitForFunction('window.giveToken')
  await page.evaluate('giveToken(null)')
  await t.resolves(becomes(() => page.textContent('p'), '0'))
})
