// Type-checks changed sources in memory. A mutant that does not compile proves nothing about the tests that it fails.
import { dirname } from 'node:path'
import ts from 'typescript'

/** Returns a function that lists the errors in the given files, which are keyed by their absolute paths. */
export const createTypeCheck = (configPath: string): ((changed: ReadonlyMap<string, string>) => ts.Diagnostic[]) => {
  const { config } = ts.readConfigFile(configPath, ts.sys.readFile)
  const parsed = ts.parseJsonConfigFileContent(config, ts.sys, dirname(configPath), undefined, configPath)
  const options = { ...parsed.options, noUnusedLocals: false, noUnusedParameters: false }
  const host = ts.createCompilerHost(options)
  const unchanged = new Map<string, ts.SourceFile | undefined>()
  return (changed) => {
    const getSourceFile: typeof host.getSourceFile = (path, version) => {
      const text = changed.get(path)
      if (text !== undefined) return ts.createSourceFile(path, text, version)
      if (!unchanged.has(path)) unchanged.set(path, host.getSourceFile(path, version))
      return unchanged.get(path)
    }
    const program = ts.createProgram([...changed.keys()], options, { ...host, getSourceFile })
    return [...changed.keys()].flatMap((path) => {
      const file = program.getSourceFile(path)
      return [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)]
    })
  }
}
