import { existsSync, readdirSync } from 'node:fs'
import { dirname, join, normalize } from 'node:path'
import { test } from 'tap'
import {
  anchorsOf,
  codeBlocks,
  designNotes,
  documents,
  examplePrograms,
  findMisquote,
  linksOf,
  read,
  root,
  testGuides,
} from './markdown.js'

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

test('the guides to the tests name only files that exist, and all their TypeScript is an excerpt', (t) => {
  for (const guide of testGuides) {
    const text = read(guide)
    for (const [path] of text.matchAll(/(?<![\w/])(?:src|test)\/[\w/.-]+\.ts\b/g))
      t.ok(existsSync(join(root, path)), `${guide}: ${path}`)
    for (const { excerptOf, line } of codeBlocks(text).filter(({ language }) => language === 'ts'))
      t.ok(excerptOf, `${guide}:${line}`)
  }
  t.end()
})

test('an excerpt has only lines of its file, in their order, and marks what it leaves out', (t) => {
  for (const document of [...documents, ...testGuides]) {
    for (const { excerptOf, code, line } of codeBlocks(read(document)))
      if (excerptOf) t.equal(findMisquote(code, read(excerptOf)), undefined, `${document}:${line} quotes ${excerptOf}`)
  }

  const source = 'one\n  two\n\n  three\nfour\n'
  t.equal(findMisquote('# docs/a\ntwo\nthree\n', source), undefined, 'indentation and empty lines do not count')
  t.equal(findMisquote('# docs/a\none\n  # …\nfour\n', source), undefined)
  t.equal(findMisquote('# docs/a\none\nfour\n', source), '\none\nfour\n', 'an omission needs its mark')
  t.equal(findMisquote('# docs/a\nfour\n# …\none\n', source), '\none\n', 'the order counts')
  t.equal(findMisquote('# docs/a\nthr\n', source), '\nthr\n', 'a part of a line is not enough')
  t.end()
})

test('a page links to each file that it quotes, and some page links to each example', (t) => {
  const linkedFiles = (document: string) => linksOf(read(document)).map((link) => join(dirname(document), link))
  const pages = documents.filter((document) => document.startsWith('docs/'))
  for (const page of pages) {
    for (const { excerptOf } of codeBlocks(read(page)))
      if (excerptOf) t.ok(linkedFiles(page).includes(excerptOf), `${page}: ${excerptOf}`)
  }
  const linked = pages.flatMap(linkedFiles)
  for (const path of examplePrograms) t.ok(linked.includes(path), path)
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
