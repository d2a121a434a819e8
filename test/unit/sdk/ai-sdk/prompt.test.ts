// What later prompts keep of a history that a provider may have refused.
import type { UIMessage } from 'ai'
import { test } from 'tap'
import { type TurnStatus, withTurn } from '../../../../src/sdk/ai-sdk/messages.js'
import { maxFailedCharacters, toPrompt } from '../../../../src/sdk/ai-sdk/route/prompt.js'

const text = (text: string) => ({ type: 'text', text })
const call = (result: object) => ({ type: 'tool-read', toolCallId: 'c', input: {}, ...result })
const step = { type: 'step-start' }
const question = (...parts: object[]) => ({ id: 'q', role: 'user', parts }) as UIMessage
const answer = (status: TurnStatus, ...parts: object[]): UIMessage => {
  const turn = status === 'complete' ? undefined : { id: 'a', status, startedMs: 0 }
  return withTurn({ id: 'a', role: 'assistant', parts } as UIMessage, turn)
}
const failedTurn = () => [question(text('Go on')), answer('failed')]

const long = 'x'.repeat(2 * maxFailedCharacters)
const longResults = {
  output: call({ state: 'output-available', output: long }),
  error: call({ state: 'output-error', errorText: long }),
  denial: call({ state: 'output-denied', approval: { id: 'p', approved: false, reason: long } }),
}
const hasLong = (messages: UIMessage[]): boolean => JSON.stringify(toPrompt(messages)).includes(long)

test('a long result of a tool breaks at most one turn, however its own turn has ended', (t) => {
  for (const [name, result] of Object.entries(longResults)) {
    t.notOk(hasLong([answer('failed', step, result)]), `${name}, failed`)
    for (const status of ['complete', 'stopped', 'lost'] as const) {
      t.ok(hasLong([answer(status, step, result), question(text('Go on'))]), `${name}, ${status}`)
      t.notOk(hasLong([answer(status, step, result), ...failedTurn()]), `${name}, ${status}, then a failure`)
    }
  }
  t.end()
})

test('a long result that a model has read outlasts a later failure', (t) => {
  const { output } = longResults
  const reply = text('It is long.')
  t.ok(hasLong([answer('complete', step, output, step, reply), ...failedTurn()]))
  t.ok(hasLong([answer('complete', step, { ...output, providerExecuted: true }, reply), ...failedTurn()]))
  t.ok(hasLong([answer('complete', step, output), question(text('Go on')), answer('complete', reply), ...failedTurn()]))
  t.end()
})

test('no prompt has half a character', (t) => {
  const half = '🔔'.slice(0, 1)
  const file = { type: 'file', mediaType: 'text/csv', url: 'data:text/csv;base64,', filename: '🔔'.repeat(200) }
  const histories = {
    'a question': [question(text(half)), answer('failed')],
    'a stopped answer': [answer('stopped', text(half))],
    'an output that its tool has cut': [
      answer('failed', call({ state: 'output-available', output: { page: [half] } })),
    ],
    'a text that is cut': [question(text(`x${'🔔'.repeat(maxFailedCharacters)}`)), answer('failed')],
    'a file name that is cut': [question(file), answer('failed')],
  }
  // JSON has an escape sequence only for a surrogate without its partner.
  for (const [name, history] of Object.entries(histories)) t.notMatch(JSON.stringify(toPrompt(history)), /\\ud/, name)

  const whole = [
    question(text('🔔')),
    answer('complete', call({ state: 'output-available', output: [null, new Date(0)] })),
  ]
  t.strictSame(toPrompt(whole), whole)
  t.end()
})
