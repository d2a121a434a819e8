#!/usr/bin/env bash
# To repeat a POST, the `retry` middleware of Traefik 3.7.1 keeps its body, up to `maxRequestBodyBytes`. It allocates
# that limit for each request, however small the body is. So a generous limit slows down every small POST.
# The script reads Traefik's own metric `go_memstats_alloc_bytes_total`. Needs micromamba. Seen:
#   limit 1 MiB: 1 MiB allocated for each POST of 5 bytes
#   limit 8 MiB: 8 MiB allocated for each POST of 5 bytes
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --quiet --yes --prefix "$folder/env" --override-channels --channel conda-forge traefik=3.7.1

cat >test.mjs <<'JS'
import { spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { setTimeout as wait } from 'node:timers/promises'

const listen = async (server) => {
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve))
  return server.address().port
}
const unused = createServer()
const port = await listen(unused)
unused.close()
const server = createServer((request, response) => request.resume().on('end', () => response.end()))
const retry = (mib) =>
  `{ retry: { attempts: 2, status: ["503"], retryNonIdempotentMethod: true, maxRequestBodyBytes: ${mib * 2 ** 20} } }`
writeFileSync('routes.yml', `
http:
  routers:
    small: { rule: 'Path("/1")', service: server, middlewares: [small] }
    large: { rule: 'Path("/8")', service: server, middlewares: [large] }
  middlewares:
    small: ${retry(1)}
    large: ${retry(8)}
  services:
    server: { loadBalancer: { servers: [{ url: "http://127.0.0.1:${await listen(server)}" }] } }
`)
const flags = [`--entryPoints.web.address=127.0.0.1:${port}`, '--providers.file.filename=routes.yml']
flags.push('--metrics.prometheus.entryPoint=web', '--global.checkNewVersion=false')
const traefik = spawn('env/bin/traefik', flags, { stdio: 'ignore' })
process.on('exit', () => traefik.kill('SIGKILL'))
process.on('SIGTERM', () => process.exit(1))
const url = `http://127.0.0.1:${port}`
for (const path of ['/1', '/metrics']) while (!(await fetch(url + path).catch(() => undefined))?.ok) await wait(100)

const allocated = async () =>
  Number(/^go_memstats_alloc_bytes_total (.*)$/m.exec(await (await fetch(`${url}/metrics`)).text())[1])
for (const mib of [1, 8]) {
  const before = await allocated()
  for (let i = 0; i < 100; i++) await (await fetch(`${url}/${mib}`, { method: 'POST', body: 'hello' })).text()
  const each = ((await allocated()) - before) / 100 / 2 ** 20
  console.log(`limit ${mib} MiB: ${Math.round(each)} MiB allocated for each POST of 5 bytes`)
}
process.exit()
JS
env/bin/traefik version | sed -n 1p
output=$(timeout 120 node test.mjs)
echo "$output"
[ "$output" = "limit 1 MiB: 1 MiB allocated for each POST of 5 bytes
limit 8 MiB: 8 MiB allocated for each POST of 5 bytes" ] || { echo 'this has changed'; exit 1; }
