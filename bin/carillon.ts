#!/usr/bin/env node
import { program, verdictOn } from '../src/cli/program.js'
import { endWithoutReader, say } from '../src/cli/terminal.js'

endWithoutReader()
try {
  await program().parseAsync()
} catch (error) {
  const { exitCode, words } = verdictOn(error)
  if (words !== '') say(words)
  process.exitCode = exitCode
  // An open channel to the parent process would keep this process alive.
  if (process.connected) process.disconnect()
}
