#!/usr/bin/env bash
# `useChat` of the AI SDK aborts the signal of its transport when its component unmounts, with the same reason as for its
# `stop`. So a transport that cancels the model call on `stop` also cancels it when the user opens another page of the
# application, even with `resume: true`. `CarillonChatTransport` has `cancelOnStop` for that. Needs Node.js 22.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --ignore-scripts --prefix . ai@7.1.21 @ai-sdk/react@4.0.192 react@19.3.1 react-test-renderer@19.3.1

cat >test.mjs <<'JS'
import { useChat } from '@ai-sdk/react'
import { act, createElement } from 'react'
import { create } from 'react-test-renderer'

globalThis.IS_REACT_ACT_ENVIRONMENT = true

const reasonAfter = async (end) => {
  let chat, signal, page
  const transport = {
    reconnectToStream: async () => null,
    async sendMessages({ abortSignal }) {
      signal = abortSignal
      return new ReadableStream()
    },
  }
  const Page = () => void (chat = useChat({ id: 'chat', transport, resume: true }))
  await act(async () => (page = create(createElement(Page))))
  await act(async () => void chat.sendMessage({ text: 'Hello' }))
  await act(async () => end(chat, page))
  return `${signal.reason}`
}

const seen = { stop: await reasonAfter((chat) => chat.stop()), unmount: await reasonAfter((_, page) => page.unmount()) }
console.log(`@ai-sdk/react 4.0.192 aborts with: ${JSON.stringify(seen)}`)
process.exit(seen.stop.startsWith('AbortError') && seen.unmount === seen.stop ? 0 : 1)
JS
node test.mjs && echo 'as described' || { echo 'the behaviour has changed'; exit 1; }
