// The React hook in Chromium, in a component whose chat id changes while a request is on its way.
import { build } from 'esbuild'
import { test } from 'tap'
import { createChatRoute } from '../../../src/sdk/ai-sdk/index.js'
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

  const stdin = { contents: app(node.url), loader: 'tsx', resolveDir: projectWith(t, {}) } as const
  const options = { stdin, bundle: true, write: false, preserveSymlinks: true, jsx: 'automatic' } as const
  const { outputFiles } = await build({ ...options, tsconfigRaw: {} })
  const origin = await serveApp(t, route, { '/app.js': outputFiles[0]?.text ?? '' })

  const page = await openPage(t, await launch(t))
  const outputs = () => page.locator('output').allTextContents()
  await page.goto(`${origin}/app`)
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
