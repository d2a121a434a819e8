#!/usr/bin/env bash
# A server ends its event streams and stops listening, as in a restart. Firefox keeps trying an EventSource of the page's
# own origin. But it closes one of another origin for good at the first refused connection, although CORS had allowed it.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
package='firefox-esr=153.9.0esr-1~deb12u1'
cd "$folder"
apt-get -qq download "$package" 2>/dev/null || { echo "needs Debian 12 with the package $package"; exit 1; }
# Also fetch the libraries of Firefox that this machine lacks.
apt-get --simulate --no-install-recommends install "$package" | awk '$1 == "Inst" && $2 ~ /^lib/ { print $2 }' |
  xargs -r apt-get -qq download 2>/dev/null
for file in *.deb; do dpkg -x "$file" .; done
mkdir profile
echo 'user_pref("network.dns.disabled", true);' >profile/user.js

cat >test.mjs <<'JS'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'

/** Starts a server that stops after its first event stream. Returns its URL. */
const serve = async (respond) => {
  const server = createServer((request, response) => {
    response.setHeader('Connection', 'close').setHeader('Access-Control-Allow-Origin', '*')
    if (request.url !== '/events') return respond(request, response)
    response.setHeader('Content-Type', 'text/event-stream').end('retry: 500\ndata: hello\n\n')
    server.close()
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return `http://127.0.0.1:${server.address().port}`
}
const other = await serve()
const report = await serve(({ url }) => {
  console.log(decodeURIComponent(url.slice(1)))
  firefox.kill()
})
const page = `<script>
  const watch = (name, url) => new Promise((resolve) => {
    const source = new EventSource(url)
    let errors = 0
    source.onmessage = () => source.onerror = () => {
      if (source.readyState === EventSource.CLOSED) resolve(name + ': closed')
      else if (++errors === 4) resolve(name + ': still trying')
    }
  })
  Promise.all([watch('own origin', '/events'), watch('other origin', '${other}/events')])
    .then((results) => fetch('${report}/' + results.join(', ')))
</script>`
const own = await serve((_, response) => response.setHeader('Content-Type', 'text/html').end(page))
const args = ['--headless', '--no-remote', '--profile', 'profile', own]
const firefox = spawn('usr/lib/firefox-esr/firefox-esr', args, { stdio: 'ignore', timeout: 120_000 })
firefox.on('exit', () => process.exit())
JS

echo "$package"
export MOZ_CRASHREPORTER_DISABLE=1
output=$(HOME=$folder LD_LIBRARY_PATH=$(echo "$folder"/usr/lib/*-linux-gnu) node test.mjs)
echo "$output"
[ "$output" = 'own origin: still trying, other origin: closed' ] || { echo 'this has changed'; exit 1; }
