// Clients that are generated from docs/openapi.yaml, with the commands of the guide to writing a client. Each program
// publishes a message, a batch and an ephemeral message, polls from two positions, and reads the code of a refusal.
import { execFile } from 'node:child_process'
import { cpSync, writeFileSync } from 'node:fs'
import { delimiter, dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { test } from 'tap'
import { signToken } from '../../../src/index.js'
import { requireFile } from '../../interop/debian.js'
import { read } from '../../interop/docs/markdown.js'
import { fromRoot } from '../../support/paths.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { startNode } from '../../support/test-nodes.js'
import { scriptLimitMs } from '../../support/until.js'

const here = fromRoot('test/releases/openapi')
const installed = dirname(requireFile(join(here, 'installed/inputs'), 'test/releases/openapi'))

/** For each row of the guide's table, the commands that build and run a program with the generated client. */
const programs = {
  'Python | OpenAPI Generator': 'PYTHONPATH=api python with_openapi_generator.py',
  'Python | openapi-python-client': 'python with_openapi_python_client.py',
  'Go | OpenAPI Generator': 'go build -o main with_openapi_generator.go && ./main',
  'Go | oapi-codegen': 'go build -o main with_oapi_codegen.go && ./main',
  'Java | OpenAPI Generator': 'javac -nowarn -d . Main.java $(find api/src/main -name "*.java") && java Main',
}

const rows = read('docs/guides/writing-a-client.md').split('\n')

for (const [name, program] of Object.entries(programs))
  test(`${name}: the client publishes and polls`, async (t) => {
    const jwtSecret = 'k'.repeat(32)
    const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
    const token = await signToken({ sub: 'ann', publish: 'a', subscribe: 'a' }, jwtSecret)

    const cwd = scratchFolder()
    cpSync(join(here, 'programs'), cwd, { recursive: true })
    for (const file of ['go.mod', 'go.sum']) cpSync(join(here, file), join(cwd, file))
    cpSync(fromRoot('docs/openapi.yaml'), join(cwd, 'openapi.yaml'))
    const generator = `#!/bin/sh\nexec java -jar '${installed}/generator/openapi-generator-cli.jar' "$@"\n`
    writeFileSync(join(cwd, 'openapi-generator'), generator, { mode: 0o755 })

    const folders = ['python/bin', 'go'].map((each) => join(installed, each))
    const path = [cwd, ...folders, process.env['PATH']]
    const go = { CGO_ENABLED: '0', GOTOOLCHAIN: 'local', GOPROXY: 'off' }
    const env = { ...process.env, ...go, PATH: path.join(delimiter), CLASSPATH: `.${delimiter}${installed}/java/*` }
    const run = (command: string) => promisify(execFile)('bash', ['-c', command], { cwd, env, timeout: scriptLimitMs })

    const [, generate = 'false'] = /`(.*)`/.exec(rows.find((row) => row.startsWith(`| ${name} `)) ?? '') ?? []
    await run(generate)
    const { stdout } = await run(`${program} ${url} ${token}`)
    t.equal(stdout, 'one two\ntwo\nforbidden\n')
  })
