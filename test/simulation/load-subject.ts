// Loads the code under test, either intact or as a bundle with the edits of one mutant.
import { randomUUID } from 'node:crypto'
import { renameSync } from 'node:fs'
import { basename } from 'node:path'
import { pathToFileURL } from 'node:url'
import { build } from 'esbuild'
import { fromRoot, readText } from '../support/paths.js'
import { mutants } from './mutants/index.js'
import type { Mutant } from './mutants/mutant.js'

export type Subject = typeof import('./subject.js')

/** Returns the edited sources of a mutant, by path. Each replaced text must occur exactly once in its file. */
export const mutatedSources = (
  name: string,
  mutant: Pick<Mutant, 'file' | 'edits' | 'alsoIn'> | undefined = mutants[name],
): ReadonlyMap<string, string> => {
  if (!mutant) throw new RangeError(`there is no mutant ${name}`)
  const sources = new Map<string, string>()
  for (const { file, edits } of [mutant, ...(mutant.alsoIn ?? [])]) {
    let text = readText('src', file)
    for (const [from, to] of edits) {
      const parts = text.split(from)
      const count = parts.length - 1
      if (count !== 1)
        throw new Error(`the mutant ${name} replaces a text that occurs ${count} times in ${file}: ${from}`)
      text = parts.join(to)
    }
    sources.set(fromRoot('src', file), text)
  }
  return sources
}

/** Bundles a file of `test/simulation/` with these edited sources, and imports it. */
export const buildMutant = async <Exports>(
  entry: string,
  name: string,
  sources: ReadonlyMap<string, string>,
): Promise<Exports> => {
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
    entryPoints: [fromRoot('test/simulation', entry)],
    outfile,
    bundle: true,
    packages: 'external',
    platform: 'node',
    format: 'esm',
    target: 'node26',
    define: { BUILD_VERSION: '"mutant"' },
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
  const subject = built.get(mutant) ?? buildMutant<Subject>('subject.ts', mutant, mutatedSources(mutant))
  built.set(mutant, subject)
  return subject
}
