// Every certificate that a guide creates passes strict verification, which is the default from Python 3.13 on.
import { join } from 'node:path'
import { test } from 'tap'
import { scratchFolder } from '../../support/scratch-folder.js'
import { startNode } from '../../support/test-nodes.js'
import { requirePackage } from '../debian.js'
import { pythons, run, source } from '../python/python.js'
import { codeBlocks, documents, read } from './markdown.js'

/** The files that each guide's commands create. */
const guides = {
  'docs/operations/deployment.md': { ca: 'ca.pem', cert: 'a.pem', key: 'a-key.pem' },
  'docs/operations/kubernetes.md': {
    ca: 'carillon-secrets/carillon-tls/ca.crt',
    cert: 'carillon-secrets/carillon-tls/tls.crt',
    key: 'carillon-secrets/carillon-tls/tls.key',
  },
  'docs/operations/security.md': { ca: 'cert.pem', cert: 'cert.pem', key: 'key.pem' },
}

const publish = `import asyncio, ssl, sys
from carillon import Client
from carillon.aio import AsyncClient
context = ssl.create_default_context(cafile=sys.argv[2])
assert context.verify_flags & ssl.VERIFY_X509_STRICT
Client(sys.argv[1], ssl_context=context, attempt_timeout=60).publish("a", {}, timeout=0)
asyncio.run(AsyncClient(sys.argv[1], ssl_context=context, attempt_timeout=60).publish("a", {}, timeout=0))`

const listCommands = (document: string): string[] =>
  codeBlocks(read(document))
    .map(({ code }) => code)
    .filter((code) => /openssl (req|x509)/.test(code))

test('no other document creates a certificate', (t) => {
  t.strictSame(documents.filter((document) => listCommands(document).length > 0).sort(), Object.keys(guides))
  t.end()
})

for (const [guide, { ca, cert, key }] of Object.entries(guides))
  test(`both Python clients accept the certificate of ${guide}`, async (t) => {
    const cwd = scratchFolder()
    const commands = listCommands(guide).join('').replace('address=10.0.0.1', 'address=127.0.0.1')
    await run('bash', ['-e', '-c', commands], { cwd, env: { PATH: process.env['PATH'], HOME: cwd } })
    await t.resolves(run(requirePackage('openssl'), ['verify', '-x509_strict', '-CAfile', ca, cert], { cwd }))
    const { url } = await startNode(t, { tlsCert: join(cwd, cert), tlsKey: join(cwd, key) })
    await t.resolves(run(pythons.current(), ['-B', '-c', publish, url, ca], { cwd, env: { PYTHONPATH: source } }))
  })
