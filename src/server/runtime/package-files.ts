// Finds the files that the build has put into `dist`, for the commands. It does not work in code that an application
// bundles, such as an embedded node in Next.js.
import { createRequire } from 'node:module'
import { join } from 'node:path'

/**
 * Returns the absolute path of a file in `dist`. It starts from the package's root, because a module's own depth in
 * `dist` differs between the library and the bundled executable.
 */
export const resolveInDist = (path: string): string =>
  join(createRequire(import.meta.url).resolve('carillon/package.json'), '../dist', path)
