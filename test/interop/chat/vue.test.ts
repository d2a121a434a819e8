// The guide's Vue block as the `<script setup>` of a real component, in two tabs of Chromium.
import { createRequire } from 'node:module'
import { convertToModelMessages, streamText, toUIMessageStream } from 'ai'
import { build } from 'esbuild'
import type { Page } from 'playwright-core'
import { test } from 'tap'
import { createChatRoute, type SavedChat } from '../../../src/sdk/ai-sdk/index.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launch, openPage } from '../browser/view.js'
import { reactProjectWith } from '../docs/project.js'
import { becomes, connectTo, guide, serveApp, storeIn, summaryOf } from './chats.js'
import { startModel } from './model.js'
import { modelAt } from './provider.js'

const printed = guide('carillon/ai-sdk/vue')

/** A `ref` wraps its value in a proxy, through which the private fields of a class cannot be read. */
const withRefs = `import { ref } from 'vue'\n${printed.replace(', bus })', ', bus: ref(bus).value })')}`

/** Each part goes to a child component, which Vue renders again only if it notices that the part has changed. */
const template = `<template>
  <p v-for="message in messages" :key="message.id"><Part v-for="part in message.parts" :part="part" /></p>
  <output>{{ isLoading ? 'loading' : (error ?? status) }}</output>
  <button id="send" @click="sendMessage({ text: 'Go on' })">Send</button>
  <button id="stop" @click="stop">Stop</button>
</template>`

const main = `
  import { createApp, h, shallowRef } from 'vue'
  window.chatId = shallowRef('support')
  createApp(() => h(Component, { id: window.chatId.value }))
    .component('Part', { props: ['part'], render: ({ part }) => part.text })
    .mount('main')`

/** Compiles a component with this script, and returns a page that mounts it. */
const bundle = async (folder: string, script: string): Promise<string> => {
  const { parse, compileScript } = createRequire(`${folder}/`)('vue/compiler-sfc')
  const { descriptor } = parse(`<script setup>${script}</script>${template}`)
  const { content } = compileScript(descriptor, { id: 'chat', inlineTemplate: true, genDefaultAs: 'Component' })
  const contents = `${content}\n${main}`
  const stdin = { contents, resolveDir: folder }
  const { outputFiles } = await build({ stdin, bundle: true, write: false, preserveSymlinks: true })
  return outputFiles[0]?.text ?? ''
}

test('a Vue component streams a chat into its children, also with its client in a ref', async (t) => {
  t.match(withRefs, /ref\(bus\)/)
  const node = await startNode(t, { corsOrigin: ['*'] })
  const model = await startModel(t)
  const chats = new Map<string, SavedChat>()
  let allowLoads = (): void => {}
  const loadsAllowed = new Promise<void>((resolve) => {
    allowLoads = resolve
  })
  const route = createChatRoute({
    bus: connectTo(t, node.url),
    ...storeIn(chats),
    load: ({ chatId }) => loadsAllowed.then(() => chats.get(chatId)),
    async respond({ messages, signal }) {
      const prompt = await convertToModelMessages(messages)
      const { stream } = streamText({ model: modelAt(model.url), prompt, abortSignal: signal })
      return toUIMessageStream({ stream })
    },
  })

  const folder = reactProjectWith(t, {
    'bus.js': `import { connect } from 'carillon/client'\nexport const bus = connect({ servers: ['${node.url}'] })`,
  })
  const scripts: Record<string, string> = {
    '/printed.js': await bundle(folder, printed),
    '/refs.js': await bundle(folder, withRefs),
  }
  const origin = await serveApp(t, route, scripts)

  const browser = await launch(t)
  const errors: string[] = []
  const open = async (path: string): Promise<Page> => {
    const page = await openPage(t, browser)
    page.on('pageerror', (error) => errors.push(error.message))
    await page.goto(`${origin}${path}`)
    return page
  }
  const first = await open('/printed')
  const second = await open('/refs')
  const bothShow = async (...texts: string[]): Promise<void> => {
    for (const page of [first, second]) await becomes(() => page.locator('p, output').allTextContents(), texts)
  }

  await bothShow('loading')
  allowLoads()
  await bothShow('ready')

  const history: string[] = []
  for (const [sender, watcher] of [
    [first, second],
    [second, first],
  ] as const) {
    await sender.click('#send')
    const completed = await model.calls.next()
    completed.send('text', 'One')
    await bothShow(...history, 'Go on', 'One', 'streaming')
    await watcher.reload()
    completed.send('text', ' two')
    await bothShow(...history, 'Go on', 'One two', 'streaming')
    completed.finish(' three')
    history.push('Go on', 'One two three')
    await bothShow(...history, 'ready')

    await sender.click('#send')
    const stopped = await model.calls.next()
    stopped.send('text', 'Four')
    history.push('Go on', 'Four')
    await bothShow(...history, 'streaming')
    await watcher.click('#stop')
    await until('the model call is aborted', () => stopped.isAborted)
    await bothShow(...history, 'ready')
  }

  await first.evaluate("chatId.value = 'other'")
  await becomes(() => first.locator('p, output').allTextContents(), ['ready'])
  await first.evaluate("chatId.value = 'support'")
  await bothShow(...history, 'ready')

  const round = ['Go on', 'One two three', 'Go on', 'Four (stopped)']
  t.strictSame(chats.get('support')?.messages.map(summaryOf), [...round, ...round])
  t.strictSame(errors, [])
})
