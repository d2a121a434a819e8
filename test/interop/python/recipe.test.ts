// Runs the Python version of the LLM recipe, as docs/guides/recipes.md prints it.
import { test } from 'tap'
import { poll, startNode } from '../../support/test-nodes.js'
import { blockWith } from '../docs/markdown.js'
import { pythons, run, source } from './python.js'

const runRecipe = (url: string) => {
  const recipe = blockWith('docs/guides/recipes.md', 'publish_queue').replace('http://127.0.0.1:7400', url)
  return run(pythons.Debian(), ['-B', '-c', recipe], { env: { PYTHONPATH: source } })
}

test('the recipe publishes in order, and survives a failed publish', async (t) => {
  const node = await startNode(t)
  await runRecipe(node.url)
  const { messages } = await poll(node, { channels: ['response:9'], cursor: 'earliest' })
  const chunks = messages.map(({ message }) => `${message['index']} ${message['text'] ?? message['done']}`)
  t.strictSame(chunks, ['0 Pub', '1 /', '2 sub', '3 true'])
  const guarded = await startNode(t, { auth: 'jwt', jwtSecret: 'k'.repeat(32) })
  t.match((await runRecipe(guarded.url)).stderr, /Streaming failed.*RefusedError/s)
})
