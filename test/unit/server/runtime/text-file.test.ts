import { join } from 'node:path'
import { test } from 'tap'
import { decoderFor, readText, readTextSync } from '../../../../src/server/runtime/text-file.js'

const bom = '\uFEFF'
const utf16be = (text: string): Buffer => Buffer.from(text, 'utf16le').swap16()

test('a text file may begin with a byte order mark', async (t) => {
  const files = {
    plain: Buffer.from('käse\n'),
    'utf-8': Buffer.from(`${bom}käse\n`),
    'utf-16le': Buffer.from(`${bom}käse\n`, 'utf16le'),
    'utf-16be': utf16be(`${bom}käse\n`),
  }
  const folder = t.testdir(files)
  for (const name of Object.keys(files)) {
    t.equal(await readText(join(folder, name)), 'käse\n', name)
    t.equal(readTextSync(join(folder, name)), 'käse\n', name)
  }
  t.equal(decoderFor(new Uint8Array()).decode(), '')
})
