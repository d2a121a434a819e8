// Finds the files that the build has put into `dist`.
import { createRequire } from 'node:module'
import { join } from 'node:path'

/**
 * Returns the absolute path of a file in `dist`. It starts from the package's root, because a module's own depth in
 * `dist` differs between the library and the bundled executable.
 */
export const resolveInDist = (path: string): string =>
  join(createRequire(import.meta.url).resolve('carillon/package.json'), '../dist', path)
