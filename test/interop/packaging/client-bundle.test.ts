import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { gzipSync } from 'node:zlib'
import { test } from 'tap'
import ts from 'typescript'
import { fromRoot, readText } from '../../support/paths.js'

const manifest: { exports: { [name: string]: object } } = JSON.parse(readText('package.json'))

const maxSize = 30_450

test('the browser build is one small file without Node.js modules', async (t) => {
  const folder = fromRoot('dist/client')
  const text = readFileSync(join(folder, 'carillon.js'), 'utf8')
  const size = gzipSync(text).length
  t.comment(`${size} bytes gzipped`)
  t.ok(size < maxSize, `${size} bytes`)
  t.strictSame(ts.preProcessFile(text, true, true).importedFiles, [])
  t.notMatch(text, /\b(process|Buffer|require|global)\b[.([]/)
  const { href } = pathToFileURL(join(folder, 'carillon.js'))
  const { connect, RefusedError }: typeof import('../../../src/sdk/client/browser.js') = await import(href)
  t.throws(() => connect({ servers: [] }), TypeError)
  t.equal(typeof RefusedError, 'function')
  await connect({ servers: ['http://127.0.0.1:2'] }).close()
  t.strictSame(Object.keys(manifest.exports['./client'] ?? {}), ['types', 'browser', 'react-native', 'default'])
})
