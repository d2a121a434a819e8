// A node in a process of its own that measures the steps of its engine. It takes its options as JSON, sends its
// addresses to the parent process, and answers each message with the longest step so far.
import { Engine } from '../../src/core/engine.js'
import { startNode } from '../../src/node/create-node.js'

let longest = { ms: 0, input: '' }
const { step } = Engine.prototype
Engine.prototype.step = function (input, now) {
  const [startMs, before] = [performance.now(), process.cpuUsage()]
  const effects = step.call(this, input, now)
  const { user, system } = process.cpuUsage(before)
  // Both are upper bounds: the CPU time includes other threads, and the wall-clock time includes other processes.
  const ms = Math.min((user + system) / 1000, performance.now() - startMs)
  if (ms > longest.ms) longest = { ms, input: `${input.type} with ${this.work} units of work` }
  return effects
}

const { url, address } = await startNode(JSON.parse(process.argv[2] ?? '{}'))
process.on('message', () => process.send?.(longest)).on('disconnect', () => process.exit())
process.send?.({ url, address })
