import { readdirSync, readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { docsFiles, docsPages } from '../../support/docs-files.js'
import { root } from '../../support/paths.js'

export { root }

export const read = (path: string): string => readFileSync(join(root, path), 'utf8')

/** Returns a file of docs/examples, such as `python/subscriber.py`. */
export const readExample = (path: string): string => read(`docs/examples/${path}`)

/** The programs that pages link to, relative to the root. The rest of docs/examples is the tutorial's application. */
export const examplePrograms: readonly string[] = docsFiles.filter((path) =>
  /^docs\/examples\/(?!server\/|web\/)[\w-]+\/(?!__pycache__)/.test(path),
)

/** Every document for users and contributors, relative to the root. */
export const documents: readonly string[] = [
  'README.md',
  'ARCHITECTURE.md',
  'CONTRIBUTING.md',
  'RELEASING.md',
  ...docsPages,
]

/** The design notes that are kept beside the code, relative to the root. */
export const designNotes: readonly string[] = ['src', 'bench'].flatMap((folder) =>
  readdirSync(join(root, folder), { recursive: true, encoding: 'utf8' })
    .filter((name) => basename(name) === 'README.md' && !name.includes('node_modules'))
    .map((name) => `${folder}/${name}`),
)

/** The guides to the tests, relative to the root. */
export const testGuides: readonly string[] = ['test/README.md', 'test/simulation/README.md']

export interface CodeBlock {
  readonly language: string
  readonly code: string
  readonly line: number
  /** Why no test runs it: the text of `<!-- not run: … -->` above the block. */
  readonly notRun: string | undefined
  /** The test that runs it in place of snippets.test.ts: the path in `<!-- tested by: … -->` above the block. */
  readonly testedBy: string | undefined
  /** The file that it quotes: the path in a comment on its first line. Tests run that file, and not the block. */
  readonly excerptOf: string | undefined
}

export const codeBlocks = (text: string): readonly CodeBlock[] =>
  [...text.matchAll(/(?:<!-- (not run|tested by): ([^\n]*?) -->\n)?^```(\w*)\n(.*?)^```$/gms)].map((match) => ({
    notRun: match[1] === 'not run' ? match[2] : undefined,
    testedBy: match[1] === 'tested by' ? match[2] : undefined,
    excerptOf: /^(?:\/\/|#|--) ((?:docs|src|test)\/\S+)\n/.exec(match[4] ?? '')?.[1],
    language: match[3] ?? '',
    code: match[4] ?? '',
    line: text.slice(0, match.index).split('\n').length,
  }))

/** Returns the lines without indentation and without empty lines, each between two line breaks. */
const normalizeLines = (text: string): string => `\n${text}\n`.replace(/\s*\n\s*/g, '\n')

/**
 * Returns the first passage of an excerpt that the source does not have, or has only before an earlier passage. A
 * comment with `…` separates two passages.
 */
export const findMisquote = (excerpt: string, source: string): string | undefined => {
  const withoutPath = excerpt.slice(excerpt.indexOf('\n'))
  const passages = withoutPath.split(/^\s*(?:\/\/|#|--) …$/m).map(normalizeLines)
  const lines = normalizeLines(source)
  let position = 0
  for (const passage of passages) {
    const start = lines.indexOf(passage, position)
    if (start === -1) return passage
    // The passage's last line break is also the first of the next line.
    position = start + passage.length - 1
  }
  return undefined
}

/** Returns the first code block of a document that contains this text. */
export const blockWith = (document: string, text: string): string => {
  const block = codeBlocks(read(document)).find(({ code }) => code.includes(text))
  if (!block) throw new Error(`${document} has no block with ${text}`)
  return block.code
}

/** Returns the arguments of `carillon` in that block. `values` replaces or adds flags. */
export const argumentsOf = (document: string, text: string, values: Record<string, string>): readonly string[] => {
  const [, line = ''] = /carillon (.*)/.exec(blockWith(document, text).replaceAll('\\\n', '')) ?? []
  const words = line.split(/ +/)
  const added = Object.entries(values).filter(([flag]) => !words.includes(flag))
  return [...words.map((word, i) => values[words[i - 1] ?? ''] ?? word), ...added.flat()]
}

/** Targets of links outside of code blocks. */
export const linksOf = (text: string): readonly string[] =>
  [...text.replace(/^```.*?^```$/gms, '').matchAll(/\]\(([^)\s]+)\)/g)].map((match) => match[1] ?? '')

/** The anchors that GitHub gives to the headings. */
export const anchorsOf = (text: string): readonly string[] =>
  [...text.replace(/^```.*?^```$/gms, '').matchAll(/^#+ (.+)$/gm)].map(([, title = '']) =>
    title
      .toLowerCase()
      .replace(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-'),
  )
