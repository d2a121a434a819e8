import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { Command } from 'commander'
import type { Options } from '../../../src/server/config/options.js'
import { readOptions } from '../../../src/server/config/sources.js'
import { resolveOptions } from '../../../src/server/config/validate.js'
import { addNodeFlags, configOption } from '../../../src/tools/cli/flags.js'
import { root } from '../../support/paths.js'
import { wholeProgram } from '../../support/program.js'

export { root }

export const textOf = (path: string): string => readFileSync(join(root, path), 'utf8')

export const manifest: {
  readonly name: string
  readonly version: string
  readonly bin: { readonly carillon: string }
  readonly engines: { readonly node: string }
} = JSON.parse(textOf('package.json'))

/** The options of a command line `start …` with its variables. Throws the error that would end the command. */
export const optionsOf = (line: readonly string[], env: { readonly [name: string]: string } = {}): Options => {
  const [name, ...args] = line
  if (name !== 'start' || !wholeProgram.commands.some((each) => each.name() === name))
    throw new Error(`no start: ${line}`)
  const command = addNodeFlags(new Command(name).addOption(configOption)).exitOverride()
  command.configureOutput({ writeErr: () => {} })
  return resolveOptions(readOptions(command.parse(args, { from: 'user' }).opts(), env))
}
