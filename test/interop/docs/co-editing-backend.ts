// Runs the backends of docs/examples/co-editing as processes. A file in the project injects a fault.
import { rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { freePort, host } from '../../support/free-port.js'
import { apiKey } from '../../support/kinds-of-nodes.js'
import { fromRoot } from '../../support/paths.js'
import { pythons, source } from '../python/python.js'
import type { Service } from '../tryton/service.js'
import type { Services } from './database-app.js'
import { readExample } from './markdown.js'
import { reactProjectWith, toJavaScript } from './project.js'

const javaScriptFiles = {
  'updates.js': toJavaScript(readExample('co-editing/updates.ts')),
  'members.js': `import { db } from './backend.js'
    export const findMemberships = async (user, ids) =>
      (await db.query('SELECT id, role FROM members WHERE user_id = $1 AND id = ANY($2)', [user, ids])).rows`,
  'backend.js': `import { existsSync } from 'node:fs'
    import { connect } from 'carillon/client'
    import pg from 'pg'
    const { DATABASE_URL, SERVERS, API_KEY, FAULTS } = process.env
    export const db = new pg.Pool({ connectionString: DATABASE_URL })
    const client = connect({ servers: SERVERS.split(','), token: API_KEY })
    export const bus = {
      async publish(...args) {
        if (existsSync(FAULTS + '/crash')) process.kill(process.pid, 'SIGKILL')
        if (existsSync(FAULTS + '/fail')) throw new Error('a planned failure')
        return client.publish(...args)
      },
    }`,
  'server.js': `import express from 'express'
    import { updates } from './updates.js'
    const logIn = (request, response, next) => {
      response.locals.user = { id: request.headers.cookie.slice('user='.length) }
      next()
    }
    express().use(logIn, updates).listen(process.env.PORT, '${host}')`,
}

const pythonFiles = {
  'updates.py': readExample('co-editing/updates.py'),
  'crdt.py': `import faulty_pycrdt\n${readExample('co-editing/crdt.py')}`,
  'faulty_pycrdt.py': `import os, signal, time
import pycrdt
def add_fault(owner, name):
    original = getattr(owner, name)
    def call(*args):
        if os.path.exists(os.environ["FAULTS"] + "/" + name):
            os.kill(os.getpid(), signal.SIGKILL)
        if os.path.exists(os.environ["FAULTS"] + "/hang"):
            time.sleep(300)
        return original(*args)
    setattr(owner, name, call)
add_fault(pycrdt, "get_state")
add_fault(pycrdt.Doc, "apply_update")`,
  'members.py': `from backend import db
def find_memberships(user, ids):
    with db.connection() as connection:
        return connection.execute("SELECT id, role FROM members WHERE user_id = %s AND id = ANY(%s)", [user, ids]).fetchall()`,
  'permissions.py': `from fastapi import Cookie
def current_user_id(user: str = Cookie()):
    return user`,
  'backend.py': `import os, signal
import carillon, psycopg_pool
db = psycopg_pool.ConnectionPool(os.environ["DATABASE_URL"], open=True)
class FaultyClient(carillon.Client):
    def publish(self, *args, **options):
        if os.path.exists(os.environ["FAULTS"] + "/crash"):
            os.kill(os.getpid(), signal.SIGKILL)
        if os.path.exists(os.environ["FAULTS"] + "/fail"):
            return carillon.Client(["http://${host}:2"]).publish(*args, timeout=0)
        return super().publish(*args, **options)
bus = FaultyClient(os.environ["SERVERS"].split(","), token=os.environ["API_KEY"])`,
  'server.py': `import os, fastapi, uvicorn
from updates import updates
app = fastapi.FastAPI()
app.include_router(updates)
if __name__ == "__main__":
    uvicorn.run(app, host="${host}", port=int(os.environ["PORT"]), access_log=False)`,
}

/** Makes a project with both backends and these files. */
export const createProject = (t: Test, files: { readonly [name: string]: string }): string => {
  const folder = reactProjectWith(t, { ...javaScriptFiles, ...pythonFiles, ...files })
  symlinkSync(fromRoot('node_modules/pg'), join(folder, 'node_modules/pg'))
  return folder
}

export const languages = ['JavaScript', 'Python'] as const

export type Language = (typeof languages)[number]

/**
 * With `crash` or `fail`, each publish does so. With a function of pycrdt, each call of it kills its process. With
 * `hang`, those functions do not return.
 */
type Fault = 'crash' | 'fail' | 'get_state' | 'apply_update' | 'hang'

/** Returns a backend that is not running yet. It keeps its port when it restarts. */
export const createBackend = async (folder: string, { site, cluster, databaseUrl }: Services) => {
  const port = await freePort()
  const env = {
    PORT: `${port}`,
    DATABASE_URL: databaseUrl,
    SERVERS: cluster.urls.join(),
    API_KEY: apiKey,
    FAULTS: folder,
    PYTHONPATH: source,
    PYTHONDONTWRITEBYTECODE: '1',
  }
  let service: Service | undefined

  const kill = async (): Promise<void> => await service?.end('SIGKILL')
  return {
    url: `http://${host}:${port}`,
    kill,
    pid: (): number => service?.pid ?? 0,
    hasCrashed: (): boolean => service?.process.signalCode === 'SIGKILL',

    async restart(language: Language): Promise<void> {
      await kill()
      const [file, script] = language === 'Python' ? [pythons.current(), 'server.py'] : [process.execPath, 'server.js']
      service = await site.start({ name: 'backend', file, args: [join(folder, script)], env }, port)
    },

    /** Injects a fault while `during` runs. */
    async withFault(fault: Fault, during: () => Promise<unknown>): Promise<void> {
      const path = join(folder, fault)
      writeFileSync(path, '')
      await during().finally(() => rmSync(path))
    },
  }
}
