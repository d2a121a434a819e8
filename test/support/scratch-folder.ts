import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const root = mkdtempSync(join(tmpdir(), 'carillon-test-'))
process.once('exit', () => rmSync(root, { recursive: true, force: true, maxRetries: 3 }))

/**
 * Creates an empty folder that lasts as long as the process. `t.testdir` may vanish while a stopping node writes to it.
 */
export const scratchFolder = (): string => mkdtempSync(join(root, 'folder-'))
