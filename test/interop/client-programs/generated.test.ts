// A TypeScript client that hey-api generates from docs/openapi.yaml.
import { execFile } from 'node:child_process'
import { symlinkSync, unlinkSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { build } from 'esbuild'
import { test } from 'tap'
import { signToken } from '../../../src/index.js'
import { fromRoot, readText } from '../../support/paths.js'
import { startNode } from '../../support/test-nodes.js'
import { waitLimitMs } from '../../support/until.js'
import { projectWith } from '../docs/project.js'

const program = (baseUrl: string, token: string): string => `
  import * as api from './api'
  const anonymous = { baseUrl: '${baseUrl}', path: { tenant: 'main' }, throwOnError: true } as const
  const user = { ...anonymous, auth: '${token}' }
  await api.publish({ ...user, body: { channel: 'a', message: { text: 'hello' } } })
  const { data: page } = await api.poll({ ...user, body: { channels: ['a'], cursor: 'earliest' } })
  console.log(page.messages?.[0].message.text)
  const { ticket } = (await api.createTicket(user)).data
  const controller = new AbortController()
  const { stream } = await api.subscribeToEvents({
    ...anonymous, signal: controller.signal, query: { channel: ['a'], from: 'earliest', ticket },
  })
  for await (const event of stream) {
    const { message } = Object(event) as api.Delivery
    if (!message) continue
    console.log(message.text)
    break
  }
  controller.abort()`

test('a generated client compiles, authenticates, publishes and reads messages', async (t) => {
  const jwtSecret = 'k'.repeat(32)
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
  const token = await signToken({ sub: 'ann', publish: 'a', subscribe: 'a' }, jwtSecret)
  const compilerOptions = {
    strict: true,
    noEmit: true,
    skipLibCheck: true,
    target: 'es2022',
    module: 'preserve',
    types: [],
  }
  const cwd = projectWith(t, {
    'openapi.yaml': readText('docs/openapi.yaml'),
    'generate.js': `import { createClient } from '@hey-api/openapi-ts'
      await createClient({ input: './openapi.yaml', output: 'api' })`,
    'main.ts': program(url, token),
    'tsconfig.json': JSON.stringify({ compilerOptions, files: ['main.ts'] }),
  })
  const run = (...args: string[]) => promisify(execFile)(process.execPath, args, { cwd, timeout: waitLimitMs })
  // The generator needs the compiler API of TypeScript 5.
  unlinkSync(join(cwd, 'node_modules/typescript'))
  symlinkSync(fromRoot('node_modules/typescript'), join(cwd, 'node_modules/typescript'))
  await run('--preserve-symlinks', 'generate.js')
  await run(fromRoot('node_modules/typescript/bin/tsc'))
  await build({ entryPoints: [join(cwd, 'main.ts')], bundle: true, format: 'esm', outfile: join(cwd, 'out.js') })
  t.equal((await run('out.js')).stdout, 'hello\nhello\n')
})
