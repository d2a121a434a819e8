// Vue wraps the objects in a `ref` in proxies, through which private fields cannot be read.
import { test } from 'tap'
import { startNode } from '../../support/test-nodes.js'
import { createProject, startScript } from './project.js'

const program = `
import { ref } from '@vue/reactivity'
import { connect } from 'carillon/client'

const bus = ref(connect({ servers: [process.argv[2]] }))
const subscription = ref(bus.value.subscribe('news'))
const room = ref(bus.value.presence('lobby', { member: 'ann' }))
await Promise.all([subscription.value.ready, room.value.ready])
await bus.value.publish('news', { text: 'hello' })
for await (const { message } of subscription.value) {
  console.log(message.text, typeof room.value.count)
  break
}
await room.value.close()
await bus.value.close()
`

test('a client, a subscription and a presence room work inside a Vue ref', async (t) => {
  const { url } = await startNode(t)
  const folder = createProject(t, [], { 'vue.js': program })
  const { code, stdout, stderr } = await startScript(t, folder, 'vue.js', url).ended
  t.strictSame([code, stdout.trim()], [0, 'hello number'], 'the program succeeds', { stderr })
})
