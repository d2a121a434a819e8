// An application with the code of the guide to streaming, and a mock model of the AI SDK in place of a real one.
import { join } from 'node:path'
import type { Test } from 'tap'
import { Cli } from '../../support/cli.js'
import { apiKey } from '../../support/kinds-of-nodes.js'
import { readText } from '../../support/paths.js'
import { blockWith } from '../docs/markdown.js'
import { projectWith } from '../docs/project.js'

export const guide = (text: string): string => blockWith('docs/guides/llm-streaming.md', text)

/** Gives a block of the guide a client whose nodes are all down. */
export const duringOutage = (code: string): string => code.replace('./bus.js', './down.js')

/** Nothing listens on that port. */
const down = `import { connect } from 'carillon/client'
  export const bus = connect({ servers: ['http://127.0.0.1:2'], publishTimeoutMs: 1000, onError() {} })`

/** Makes a project with these files, and with the named scripts of this folder. */
export const createProject = (t: Test, scripts: readonly string[], files: Record<string, string>): string =>
  projectWith(t, {
    ...Object.fromEntries(['model.js', ...scripts].map((name) => [name, readText('test/interop/streams', name)])),
    'down.js': down,
    ...files,
  })

/** Runs a script on a release of Node.js that the AI SDK supports. */
export const startScript = (t: Test, folder: string, name: string, ...args: string[]): Cli => {
  const env = { CARILLON_API_KEY: apiKey }
  const script = new Cli([join(folder, name), ...args], env, undefined, process.execPath)
  t.teardown(() => script.kill())
  return script
}
