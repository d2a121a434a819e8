// Defines the constants that build.mjs inserts into the sources. `.taprc` loads this file, because tap's own runner
// runs the TypeScript sources without that build.
import { readFileSync } from 'node:fs'

globalThis.BUILD_VERSION = JSON.parse(readFileSync(new URL('../../package.json', import.meta.url), 'utf8')).version
