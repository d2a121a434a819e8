import { randomUUID } from 'node:crypto'
import { readdirSync, renameSync } from 'node:fs'
import { basename } from 'node:path'
import { pathToFileURL } from 'node:url'
import { build } from 'esbuild'
import { fromRoot, readText } from '../support/paths.js'
import { type Mutant, mutants } from './mutants.js'

export type Subject = typeof import('./subject.js')

const readCore = (): Map<string, string> => {
  const names = readdirSync(fromRoot('src/core'), { recursive: true, encoding: 'utf8' })
  const sources = [
    ...names.filter((name) => name.endsWith('.ts')),
    '../shared/quota.ts',
    '../node/state-journal.ts',
    '../protocols/centrifugo/recovery.ts',
  ]
  return new Map(sources.map((name) => [fromRoot('src/core', name), readText('src/core', name)]))
}

const core = readCore()

/** Returns the sources that a mutant changes, by path, with its edits. Each text must occur exactly once. */
export const mutatedSources = (name: string): ReadonlyMap<string, string> => {
  const mutant = (mutants as Record<string, Mutant>)[name]
  if (!mutant) throw new RangeError(`there is no mutant ${name}`)
  const sources = new Map<string, string>()
  for (const [from, to] of mutant.edits) {
    let count = 0
    for (const [path, text] of core) {
      const parts = (sources.get(path) ?? text).split(from)
      count += parts.length - 1
      if (parts.length > 1) sources.set(path, parts.join(to))
    }
    if (count !== 1) throw new Error(`the mutant ${name} replaces a text that occurs ${count} times: ${from}`)
  }
  return sources
}

const buildMutant = async (name: string): Promise<Subject> => {
  const sources = mutatedSources(name)
  const path = fromRoot('dist/mutants', `${name}.js`)
  // Other threads may build the same mutant at the same time.
  const outfile = `${path}.${randomUUID()}`
  const load = ({ path }: { path: string }) => {
    const contents = sources.get(path)
    return contents === undefined ? undefined : { contents, loader: 'ts' as const }
  }
  // Each call of a plugin is slow, so esbuild reads the unchanged files itself.
  const filter = new RegExp([...sources.keys()].map((each) => basename(each)).join('|'))
  await build({
    entryPoints: [fromRoot('test/simulation/subject.ts')],
    outfile,
    bundle: true,
    packages: 'external',
    platform: 'node',
    format: 'esm',
    target: 'node20',
    logLevel: 'error',
    plugins: [{ name: 'mutant', setup: ({ onLoad }) => onLoad({ filter }, load) }],
  })
  renameSync(outfile, path)
  return await import(pathToFileURL(path).href)
}

const built = new Map<string, Promise<Subject>>()

/** Returns the simulator and the core: as they are, or as this mutant changes them. */
export const loadSubject = (mutant?: string): Promise<Subject> => {
  if (mutant === undefined) return import('./subject.js')
  const subject = built.get(mutant) ?? buildMutant(mutant)
  built.set(mutant, subject)
  return subject
}
