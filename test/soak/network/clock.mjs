// Preloaded into a node: shifts its calendar clock by the milliseconds in the file that TEST_CLOCK names.
import { readFileSync } from 'node:fs'

const systemNow = Date.now
let shiftMs = 0

const read = () => {
  shiftMs = Number(readFileSync(process.env.TEST_CLOCK, 'utf8')) || 0
}

read()
setInterval(read, 200).unref()
Date.now = () => systemNow() + shiftMs
