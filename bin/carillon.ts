#!/usr/bin/env node
import { commands, main } from '../src/cli/program.js'

await main({ ...commands, bench: () => import('../bench/command.js') })
