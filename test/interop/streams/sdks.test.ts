import { test } from 'tap'
import { startNode } from '../../support/test-nodes.js'
import { waitLimitMs } from '../../support/until.js'
import { readExample } from '../docs/markdown.js'
import { toJavaScript } from '../docs/project.js'
import { createProject, duringOutage, guide, startScript } from './project.js'

test('the AI SDK and TanStack AI work with the code of the guide', async (t) => {
  const { url } = await startNode(t, { channelRetention: ['tight:*=2'] })
  const folder = createProject(t, ['sdk-cases.js'], {
    'bus.js': `import { connect } from 'carillon/client'\nexport const bus = connect({ servers: ['${url}'] })`,
    'write.js': guide('textStream.pipeTo'),
    'write-10.js': guide('textStream.pipeTo').replace('ann:9', 'ann:10'),
    'write-early.js': guide('textStream.pipeTo').replace('ann:9', 'ann:early'),
    'write-timeout.js': guide('textStream.pipeTo')
      .replace('ann:9', 'ann:timeout')
      .replace('prompt:', 'timeout: 100, prompt:'),
    'read.js': guide('console.log(text)'),
    'write-outage.js': duringOutage(guide('textStream.pipeTo')),
    'read-outage.js': duringOutage(guide('console.log(text)')),
    'adapter.js': toJavaScript(readExample('llm-streaming/tanstack-adapter.ts')),
  })
  const script = startScript(t, folder, 'sdk-cases.js')
  const timer = setTimeout(() => void script.kill(), waitLimitMs)
  const { code, stdout, stderr } = await script.ended.finally(() => clearTimeout(timer))
  t.equal(code, 0, 'all cases pass', { stdout, stderr })
})
