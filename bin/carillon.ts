#!/usr/bin/env node
// The executable is bundled. Source maps make its stack traces name the files in src/, but only for modules that are
// loaded after this call. So everything else is imported dynamically.
process.setSourceMapsEnabled(true)

// Node.js formats the stack of every error that destroys a socket, and a failover destroys thousands. Applying the
// source maps to them would take CPU time just when a node has none to spare. Nobody needs the stack of a failed system
// call.
const formatStack = Error.prepareStackTrace
if (formatStack)
  Error.prepareStackTrace = (error, frames) => ('syscall' in error ? `${error}` : formatStack(error, frames))

// An unhandled SIGHUP would kill a node that is still loading. It has not read its configuration yet, so there is
// nothing to reload.
if (process.argv[2] === 'start') process.on('SIGHUP', () => {})

const { commands, main } = await import('../src/tools/cli/program.js')

await main({ ...commands, bench: () => import('../bench/command.js') })

export {}
