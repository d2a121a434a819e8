// The `@example` blocks of the published types, and the tooltips in which an editor shows them.
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import ts from 'typescript'
import { fromRoot } from '../../support/paths.js'

/** Returns the code of an `@example` tag, which must be one fenced block. */
const parseExample = (file: string, text: string): string => {
  const code = /^\s*```tsx?\n(.*)\n```\s*$/s.exec(text)?.[1]
  if (code === undefined) throw new Error(`an example in ${file} is not one block of ts or tsx: ${text}`)
  return code
}

/** Returns the code of all examples in the built declarations, each with a file name that says where it is. */
export const readExamples = (): readonly (readonly [name: string, code: string])[] => {
  const files = readdirSync(fromRoot('dist/src'), { recursive: true, encoding: 'utf8' })
  return files
    .filter((file) => file.endsWith('.d.ts'))
    .flatMap((file) => {
      const text = readFileSync(fromRoot('dist/src', file), 'utf8')
      const tags = text.matchAll(/^ *\* @example\b(.*?)(?=^ *\*(?:\/| @))/gms)
      return Array.from(tags, ([, comment = ''], index) => {
        const code = parseExample(file, comment.replace(/^ *\* ?/gm, ''))
        return [`example-${file.replace(/\W/g, '-')}-${index + 1}.tsx`, code] as const
      })
    })
}

export interface Tooltip {
  /** The name that the pointer rests on. */
  readonly name: string
  readonly hasExample: boolean
  /** The text of each `{@link}` that leads nowhere. */
  readonly deadLinks: readonly string[]
}

/** Returns the tooltip of each name that follows a `^` comment in a file of a project. */
export const readTooltips = (folder: string, file: string): readonly Tooltip[] => {
  const path = join(folder, file)
  const { options } = ts.convertCompilerOptionsFromJson({ target: 'es2022', module: 'nodenext' }, folder)
  const service = ts.createLanguageService({
    fileExists: ts.sys.fileExists,
    readFile: ts.sys.readFile,
    getCompilationSettings: () => options,
    getCurrentDirectory: () => folder,
    getDefaultLibFileName: ts.getDefaultLibFilePath,
    getScriptFileNames: () => [path],
    getScriptVersion: () => '1',
    getScriptSnapshot: (name) => ts.ScriptSnapshot.fromString(ts.sys.readFile(name) ?? ''),
  })
  const names = readFileSync(path, 'utf8').matchAll(/(?<=\/\*\^\*\/).*/g)
  return Array.from(names, ({ 0: name, index }) => {
    const { tags = [], documentation = [] } = service.getQuickInfoAtPosition(path, index) ?? {}
    // The compiler gives a link's text the kind `linkName` only if it has found the target.
    const deadLinks = documentation.filter(({ kind }) => kind === 'linkText').map(({ text }) => text)
    return { name, hasExample: tags.some((tag) => tag.name === 'example'), deadLinks }
  })
}
