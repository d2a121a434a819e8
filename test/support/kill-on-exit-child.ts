/** A test that will be killed. It has started a process in a folder, and prints both. */
import { mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Service } from '../interop/tryton/service.js'
import { KillOnExit } from './kill-on-exit.js'

const folder = mkdtempSync(join(tmpdir(), 'carillon-leash-'))
const { pid } = new Service({ name: 'sleep', file: 'sleep', args: ['1000'] })
new KillOnExit(folder).hold(pid)
console.log(JSON.stringify({ pid, folder }))
