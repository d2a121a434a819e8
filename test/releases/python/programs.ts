// Starts the programs that install.sh has installed, with the wheel of the Python client.
import type { Test } from 'tap'
import { requireFile } from '../../interop/debian.js'
import { installWheel } from '../../interop/python/python.js'
import { Cli } from '../../support/cli.js'
import { freePort } from '../../support/free-port.js'
import { fromRoot } from '../../support/paths.js'
import { until } from '../../support/until.js'

export const requireProgram = (name: string, environment = 'frameworks'): string =>
  requireFile(fromRoot('test/releases/python/installed', environment, 'bin', name), `${name} (test/releases/python)`)

/** Starts a program that can import the modules in `folder`. It is killed with its workers when the test ends. */
export const startProgram = (t: Test, command: readonly string[], folder: string, env: NodeJS.ProcessEnv): Cli => {
  const [name = '', ...args] = command
  const paths = { PYTHONPATH: `${installWheel()}:${folder}`, PYTHONDONTWRITEBYTECODE: '1', PYTHONUNBUFFERED: '1' }
  const program = new Cli(args, { ...env, ...paths }, 'detached', requireProgram(name))
  t.teardown(async () => {
    try {
      process.kill(-program.pid, 'SIGKILL')
    } catch {
      // All of its processes have ended.
    }
    await program.ended
  })
  return program
}

/** Starts a web server, whose command has PORT in place of its port, and waits until it responds. */
export const startWebServer = async (t: Test, command: string, folder: string, env: NodeJS.ProcessEnv) => {
  const port = await freePort()
  const server = startProgram(t, command.replace('PORT', `${port}`).split(' '), folder, env)
  const url = `http://127.0.0.1:${port}`
  await until(`${command} responds`, () => {
    if (server.process.exitCode !== null) throw new Error(server.stdout + server.stderr)
    return fetch(url, { headers: { Connection: 'close' } }).then(Boolean, () => false)
  })
  return { server, url }
}
