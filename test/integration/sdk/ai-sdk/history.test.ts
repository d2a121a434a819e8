// What the route saves and what the model gets, where the differential test has no counterpart in the SDK.
import type { UIMessage, UIMessageChunk } from 'ai'
import { test } from 'tap'
import { turnStatusOf } from '../../../../src/sdk/ai-sdk/index.js'
import { withTurn } from '../../../../src/sdk/ai-sdk/messages.js'
import { chatChannel } from '../../../../src/sdk/ai-sdk/protocol.js'
import { maxRevisionCharacters } from '../../../../src/sdk/ai-sdk/revisions.js'
import { queryTimeoutMs } from '../../../../src/sdk/ai-sdk/route/store.js'
import { until } from '../../../support/until.js'
import { answer, question, startApp, streamOf, textChunks, textsOf } from './app.js'

const ask = (message: unknown) => ({ type: 'question', message })
const call = (toolName: string) =>
  ({ type: 'tool-input-available', toolCallId: toolName, toolName, input: {} }) as const

test('a page can supply the results only of browser tools', async (t) => {
  const { post, settled } = await startApp(t, {
    browserTools: ['locate'],
    respond: () => streamOf([call('checkPayment'), call('locate'), { type: 'finish', finishReason: 'length' }]),
  })
  await post(ask(question('q')))
  await settled()

  for (const result of [{ output: { isPaid: true } }, { errorText: 'It is paid.' }]) {
    for (const change of [{ type: 'continue' }, ask(question('r'))]) {
      const response = await post({ ...change, results: [{ toolCallId: 'checkPayment', ...result }] })
      t.match([response.status, await response.json()], [400, { message: /add it to browserTools/ }])
    }
  }
  t.equal((await post({ type: 'continue', results: [{ toolCallId: 'locate', output: 'Ghent' }] })).status, 200)
  await settled()
})

test("a provider's deferred tool stays open while the answer continues, and gets its real result", async (t) => {
  const prompts: unknown[] = []
  const { post, rows, settled } = await startApp(t, {
    browserTools: ['locate'],
    respond({ messages }) {
      prompts.push(messages.at(-1)?.parts)
      if (prompts.length === 1) return streamOf([{ ...call('search'), providerExecuted: true }, call('locate')])
      return streamOf([
        { type: 'tool-output-available', toolCallId: 'search', output: 'found', providerExecuted: true },
      ])
    },
  })
  await post(ask(question('q')))
  await settled()
  await post({ type: 'continue', results: [{ toolCallId: 'locate', output: 'Ghent' }] })
  await settled()
  t.match(prompts[1], [{ state: 'input-available' }, { output: 'Ghent' }])
  t.match(rows.get('c')?.messages[1]?.parts, [{ output: 'found' }, { output: 'Ghent' }])
})

test("a page can set neither a provider's file nor its options, and cannot remove the system prompt", async (t) => {
  const { post, rows, settled } = await startApp(t, { fileSchemes: ['s3'] })
  rows.set('c', { owner: 'ann', version: 1, messages: [{ ...question('s'), role: 'system' }] })
  t.equal((await post({ type: 'edit', replaces: 's', message: question('q') })).status, 409)

  const parts = [
    { type: 'text', text: 'Read' },
    { type: 'file', mediaType: 'application/pdf', filename: 'a.pdf', url: 's3://uploads/a.pdf' },
    { type: 'data-x', id: 'x', data: 1 },
  ]
  const forged = { providerReference: { openai: 'file-other' }, providerMetadata: { openai: { itemId: 'other' } } }
  await post(ask({ ...question('q'), parts: parts.map((part) => ({ ...part, ...forged })) }))
  await settled()
  t.strictSame(rows.get('c')?.messages[1]?.parts, parts)
})

test('a file that was stopped before it could fail breaks only one later question', async (t) => {
  const { post, rows, settled } = await startApp(t, {
    respond({ messages }) {
      if (JSON.stringify(messages).includes('base64')) throw new Error('unsupported file')
      return streamOf(textChunks('Hi'))
    },
  })
  const file: UIMessage = {
    id: 'q',
    role: 'user',
    parts: [{ type: 'file', mediaType: 'text/csv', url: 'data:text/csv;base64,' }],
  }
  const stopped = withTurn(answer('a', ''), { id: 'a', status: 'stopped', startedMs: 0 })
  rows.set('c', { owner: 'ann', version: 1, messages: [file, stopped] })
  for (const id of ['r', 's']) {
    await post(ask(question(id)))
    await settled()
  }
  const answers = rows.get('c')?.messages.filter(({ role }) => role === 'assistant')
  t.strictSame(answers?.map(turnStatusOf), ['stopped', 'failed', 'complete'])
})

test('a regeneration replaces only its own answer, also if all answers have the same id', async (t) => {
  const { post, rows, settled } = await startApp(t)
  rows.set('c', {
    owner: 'ann',
    version: 1,
    messages: [question('q'), answer('', 'One'), question('r'), answer('', 'Two')],
  })
  t.equal((await post({ type: 'edit', replaces: '', message: question('e') })).status, 409)
  await post({ type: 'regenerate', after: 'r' })
  await settled()
  t.strictSame(textsOf(rows.get('c')?.messages), ['Hello', 'One', 'Hello', 'Hi'])
})

test('an answer outlasts a load that returns status 503, but is dropped after a 404', async (t) => {
  for (const status of [503, 404]) {
    let refuses = false
    const app = await startApp(t, {
      load() {
        if (!refuses) return app.rows.get('c')
        refuses = false
        return new Response(null, { status })
      },
      respond() {
        refuses = true
        return streamOf(textChunks('Hi'))
      },
    })
    await app.post(ask(question('q')))
    await app.settled()
    t.strictSame(textsOf(app.rows.get('c')?.messages), ['Hello', status === 503 ? 'Hi' : ''])
  }
})

test('values that replace each other do not add up, however they change', async (t) => {
  const page = 'bell '.repeat(6000)
  const grow = (index: number): string => page + 'word '.repeat(index)
  const change = (index: number): string => `${index % 10}`.repeat(maxRevisionCharacters / 100)
  for (const getValue of [grow, change]) {
    const values = Array.from({ length: 700 }, (_, index) => getValue(index))
    const last = values.at(-1)
    const output = { type: 'tool-output-available', toolCallId: 'research' } as const
    const chunks: UIMessageChunk[] = [
      call('research'),
      ...values.map((value) => ({ ...output, output: value, preliminary: true })),
      { ...output, output: last },
      ...values.map((data) => ({ type: 'data-draft', id: 'd', data }) as const),
    ]
    const { openTab, rows, errors } = await startApp(t, { respond: () => streamOf(chunks) })
    const received: unknown[] = []
    const { chat } = openTab({ onData: ({ data }) => received.push(data) })
    await chat.sendMessage({ text: 'Research' })
    await until('the answer is saved', () => rows.get('c')?.version === 2)

    t.strictSame([chat.error, errors], [undefined, []])
    const saved = rows.get('c')?.messages[1]?.parts.map((part) => Object(part).output ?? Object(part).data)
    t.strictSame(
      saved?.map((value) => value === last),
      [true, true],
      'the last values are saved',
    )
    t.ok(received.at(-1) === last, 'the tab gets the last value')
    t.equal(received.length === values.length, getValue === grow, 'and all others if they differ little')
  }
})

test('the tabs are told about a save that takes effect after its timeout', async (t) => {
  const { setTimeout: original } = globalThis
  const hurried = (ring: () => void, ms: number, ...rest: []) => original(ring, ms === queryTimeoutMs ? 1 : ms, ...rest)
  t.intercept(globalThis, 'setTimeout', { value: hurried as never })
  const saving = Promise.withResolvers<boolean>()
  const { bus, post } = await startApp(t, { save: () => saving.promise })
  const hasNotice = async (type: string): Promise<boolean> => {
    const { messages } = await bus.history(chatChannel('ann', 'c'), { from: 'last:100' })
    return messages.some(({ message }) => message['type'] === type)
  }

  await t.rejects(post(ask(question('q'))), /save has taken more than/)
  await until('the turn is given up', () => hasNotice('not_saved'))
  t.notOk(await hasNotice('changed'))
  saving.resolve(true)
  await t.resolves(until('the tabs are told', () => hasNotice('changed')))
})
