// Recorded files are committed, and tests fail when the code no longer agrees with them. `npm run record` runs every
// test file that imports this module, with CARILLON_RECORD set, and so rewrites them all.
import { existsSync, writeFileSync } from 'node:fs'
import type { Test } from 'tap'
import { fromRoot, readText } from './paths.js'

const isRecording = process.env['CARILLON_RECORD'] === '1'

/** Asserts that a file has the text that the code generates. `npm run record` writes the text instead. */
export const expectGenerated = (t: Test, path: string, text: string): void => {
  if (isRecording) writeFileSync(fromRoot(path), text)
  t.equal(readText(path), text, `${path} is current; npm run record records an intended change`)
}

/** Like `expectGenerated`, for the part of a file between the first `start` and the next `end`. */
export const expectGeneratedPart = (
  t: Test,
  path: string,
  { start, end }: { readonly start: string; readonly end: string },
  part: string,
): void => {
  const text = readText(path)
  const startIndex = text.indexOf(start)
  const endIndex = text.indexOf(end, startIndex + start.length)
  if (startIndex < 0 || endIndex < 0) throw new Error(`${path} has no part between ${start} and ${end}`)
  expectGenerated(t, path, text.slice(0, startIndex) + start + part + text.slice(endIndex))
}

/**
 * Returns the sample of one version of a stored or transmitted format. A sample proves that later code can still read
 * its version, so it is never rewritten. `npm run record` calls `create` only if the file does not exist yet.
 */
export const readSample = async (path: string, create: () => string | Promise<string>): Promise<string> => {
  if (!existsSync(fromRoot(path))) {
    if (!isRecording) throw new Error(`${path} does not exist: npm run record creates it`)
    writeFileSync(fromRoot(path), await create())
  }
  return readText(path)
}
