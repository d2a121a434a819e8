import { existsSync, readdirSync } from 'node:fs'
import { dirname, join, normalize } from 'node:path'
import { test } from 'tap'
import { compare } from '../../support/compare.js'
import { wholeProgram } from '../../support/program.js'
import { anchorsOf, documents, linksOf, read, root } from './markdown.js'

test('every link between documents leads somewhere', (t) => {
  for (const document of documents) {
    for (const link of linksOf(read(document)).filter((target) => !/^https?:/.test(target))) {
      const [path = '', anchor] = link.split('#')
      const target = path === '' ? document : normalize(join(dirname(document), path))
      t.ok(existsSync(join(root, target)), `${document}: ${link}`)
      if (anchor) t.ok(anchorsOf(read(target)).includes(anchor), `${document}: ${link}`)
    }
  }
  t.end()
})

test('the README leads to every document', (t) => {
  const linked = linksOf(read('README.md'))
  for (const document of documents.filter((path) => path !== 'README.md')) t.ok(linked.includes(document), document)
  compare(t, read('README.md').split('\n').length, '<=', 151, 'and has at most 150 lines')
  t.end()
})

test('the page about the command line names every command', (t) => {
  const text = read('docs/command-line.md')
  for (const command of wholeProgram.commands) {
    t.ok(text.includes(`| \`carillon ${command.name()}`), command.name())
    for (const alias of command.aliases()) t.ok(text.includes(`\`${alias}\``), alias)
  }
  t.end()
})

test('no document fetches Carillon by a name that the project does not own', (t) => {
  const byName = /(npx|npm (i|install|exec)|pip3? install|docker pull)( -(?!-no-install)\S+)* '?carillon/
  for (const document of [...documents, 'compose.yaml']) t.notMatch(read(document), byName, document)
  t.end()
})

test('the index of the findings lists every script', (t) => {
  const scripts = readdirSync(join(root, 'findings')).filter((name) => name !== 'README.md')
  t.strictSame(linksOf(read('findings/README.md')).toSorted(), scripts.sort())
  t.end()
})
