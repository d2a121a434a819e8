import { test } from 'tap'
import { startNode } from '../../support/test-nodes.js'
import { waitLimitMs } from '../../support/until.js'
import { readExample } from '../docs/markdown.js'
import { createProject, duringOutage, startScript } from './project.js'

test('the examples for the SDKs of OpenAI and Anthropic never store half an answer as complete', async (t) => {
  const { url } = await startNode(t)
  const files: Record<string, string> = {
    'bus.js': `import { connect } from 'carillon/client'\nexport const bus = connect({ servers: ['${url}'] })`,
  }
  const examples = {
    openai: readExample('llm-streaming/with-openai.js'),
    anthropic: readExample('llm-streaming/with-anthropic.js'),
  }
  for (const [provider, code] of Object.entries(examples)) {
    for (const ending of ['complete', 'early', 'limited', 'cancelled'])
      files[`${provider}-${ending}.js`] = code.replace(/ann:\d+/, `${provider}:${ending}`)
    files[`${provider}-outage.js`] = duringOutage(code)
  }
  const script = startScript(t, createProject(t, ['providers.js'], files), 'providers.js')
  const timer = setTimeout(() => void script.kill(), waitLimitMs)
  const { code, stdout, stderr } = await script.ended.finally(() => clearTimeout(timer))
  t.equal(code, 0, 'all cases pass', { stdout, stderr })
})
