import { existsSync, readdirSync } from 'node:fs'
import { dirname, join, normalize } from 'node:path'
import { test } from 'tap'
import { wholeProgram } from '../../support/program.js'
import { anchorsOf, codeBlocks, designNotes, documents, linksOf, read, root, testGuides } from './markdown.js'

test('every link between documents leads somewhere', (t) => {
  for (const document of [...documents, ...designNotes, ...testGuides, 'CHANGELOG.md', 'SECURITY.md']) {
    for (const link of linksOf(read(document)).filter((target) => !/^https?:/.test(target))) {
      const [path = '', anchor] = link.split('#')
      const target = path === '' ? document : normalize(join(dirname(document), path))
      t.ok(existsSync(join(root, target)), `${document}: ${link}`)
      if (anchor) t.ok(anchorsOf(read(target)).includes(anchor), `${document}: ${link}`)
    }
  }
  t.end()
})

test('the guides to the tests name only files that exist, and quote only lines that those files have', (t) => {
  for (const guide of testGuides) {
    const text = read(guide)
    for (const [path] of text.matchAll(/(?<![\w/])(?:src|test)\/[\w/.-]+\.ts\b/g))
      t.ok(existsSync(join(root, path)), `${guide}: ${path}`)
    for (const { code } of codeBlocks(text).filter(({ language }) => language === 'ts')) {
      const [heading = '', ...lines] = code.split('\n').map((line) => line.trim())
      const path = heading.replace('// ', '')
      const source = read(path)
      const outdated = lines.filter((line) => line !== '// …' && !source.includes(line))
      t.strictSame(outdated, [], `${guide} quotes ${path}`)
    }
  }
  t.end()
})

test('the README or the index of the documentation links to every document', (t) => {
  const inReadme = linksOf(read('README.md'))
  // The site's navigation has the page that each list item begins with.
  const inIndex = Array.from(read('docs/README.md').matchAll(/^- \[.+?\]\((.+?)\)/gm), ([, link]) => `docs/${link}`)
  for (const document of documents.filter((path) => path !== 'README.md')) {
    const isPage = document.startsWith('docs/') && document !== 'docs/README.md'
    t.ok((isPage ? inIndex : inReadme).includes(document), document)
  }
  t.end()
})

test('the marker above a code block names an existing test, or says why no test runs the block', (t) => {
  for (const document of documents) {
    for (const { line, notRun = '', testedBy } of codeBlocks(read(document))) {
      if (notRun) t.notMatch(notRun, /\.test\.ts/, `${document}:${line} is not marked as "tested by"`)
      if (testedBy) t.ok(existsSync(join(root, testedBy)), `${document}:${line}: ${testedBy}`)
    }
  }
  t.end()
})

test("the site's home page shows only code that the tests of the README and the guides run", (t) => {
  const tested = documents.flatMap((document) => codeBlocks(read(document)).map(({ code }) => code))
  const withoutTitles = read('docs/.vitepress/home.md').replace(/^(```\w+) .*/gm, '$1')
  for (const { code, line } of codeBlocks(withoutTitles)) t.ok(tested.includes(code), `line ${line}`)
  t.end()
})

test('no example reloads the web app after a gap, which all users would do together after an outage', (t) => {
  for (const document of documents) t.notMatch(read(document), /'gap'.*\n?.*location\.reload/, document)
  t.end()
})

test('the page about the command line names every command', (t) => {
  const text = read('docs/reference/cli.md')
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
  const scripts = readdirSync(join(root, 'test/findings')).filter((name) => name !== 'README.md')
  t.strictSame(linksOf(read('test/findings/README.md')).toSorted(), scripts.sort())
  t.end()
})
