import { commands, createProgram } from '../../src/tools/cli/program.js'

/** The command line with all commands, as in bin/carillon.ts. */
export const wholeProgram = await createProgram({ ...commands, bench: () => import('../../bench/command.js') })
