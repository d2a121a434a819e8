// Finds out which lines of `src` each test file runs. The result is kept in coverage/mutation, and a test file is
// measured again only when its own text changes. Lines are remembered by their text, so they may move meanwhile.
import { hash } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import type { Profiler } from 'node:inspector'
import { SourceMap, type SourceMapping } from 'node:module'
import { dirname, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { fromRoot } from '../support/paths.js'
import type { Sandbox } from './sandbox.js'

export interface Coverage {
  readonly test: string
  readonly ms: number
  /** For each source file, the texts of the lines that the test has run, without their indentation. */
  readonly lines: { readonly [file: string]: readonly string[] }
}

const maxTestMs = 600_000

/** Resolves with undefined if the test fails even without a bug. */
export const measureCoverage = async (sandbox: Sandbox, test: string): Promise<Coverage | undefined> => {
  const key = hash('sha1', test + sandbox.read(test))
  const kept = fromRoot('coverage/mutation', `${key}.json`)
  if (existsSync(kept)) return JSON.parse(readFileSync(kept, 'utf8'))
  const folder = join(sandbox.root, 'coverage', key)
  const startMs = performance.now()
  if (!(await sandbox.passes(test, maxTestMs, { NODE_V8_COVERAGE: folder }))) return undefined
  const ms = performance.now() - startMs
  const lines: Record<string, string[]> = {}
  const built = `${pathToFileURL(sandbox.root)}/dist/`
  for (const script of readdirSync(folder).flatMap((name) => readScripts(join(folder, name)))) {
    if (!script.url.startsWith(`${built}src/`) || !script.url.endsWith('.js')) continue
    const file = script.url.slice(built.length).replace(/js$/, 'ts')
    lines[file] = [...new Set([...(lines[file] ?? []), ...listRunLines(sandbox, file, script)])]
  }
  rmSync(folder, { recursive: true })
  mkdirSync(dirname(kept), { recursive: true })
  writeFileSync(kept, JSON.stringify({ test, ms, lines }))
  return { test, ms, lines }
}

const readScripts = (path: string): Profiler.ScriptCoverage[] => {
  try {
    return JSON.parse(readFileSync(path, 'utf8')).result
  } catch {
    // The process was killed while it was writing this file.
    return []
  }
}

const sourceMaps = new Map<string, SourceMap>()

const listRunLines = (sandbox: Sandbox, file: string, { functions }: Profiler.ScriptCoverage): string[] => {
  const built = join('dist', file.replace(/ts$/, 'js'))
  const [script, source] = [sandbox.read(built), sandbox.read(file).split('\n')]
  const map = sourceMaps.get(file) ?? new SourceMap(JSON.parse(sandbox.read(`${built}.map`)))
  sourceMaps.set(file, map)
  // V8 lists each range before those inside it, so the innermost range decides.
  const hasRun = new Uint8Array(script.length)
  for (const { count, startOffset, endOffset } of functions.flatMap(({ ranges }) => ranges))
    hasRun.fill(Math.sign(count), startOffset, endOffset)
  let offset = 0
  return script.split('\n').flatMap((text, line) => {
    const column = text.search(/\S/)
    const isRun = column >= 0 && hasRun[offset + column] === 1
    offset += text.length + 1
    return isRun ? (source[(map.findEntry(line, column) as SourceMapping).originalLine]?.trim() ?? []) : []
  })
}
