// Preloaded into a node: on SIGUSR2, collects garbage and writes the size of the heap to a file named after its pid.
import { writeFileSync } from 'node:fs'

process.on('SIGUSR2', () => {
  globalThis.gc?.()
  writeFileSync(`${process.env['CARILLON_TEST_HEAP_FOLDER']}/${process.pid}`, `${process.memoryUsage().heapUsed}`)
})
