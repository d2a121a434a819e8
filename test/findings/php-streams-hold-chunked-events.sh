#!/usr/bin/env bash
# PHP reads a web page line by line with `fopen` and `fgets`. If the answer comes in chunks, as HTTP/1.1 servers send
# it, PHP holds complete lines back until 8 KiB have come or the answer ends. Events of a quiet stream arrive hours late.
# With `stream_set_chunk_size($stream, 1)`, and without chunks, each line arrives at once.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$folder"' EXIT
package=php8.2-cli=8.2.36-1~deb12u1
libraries='libargon2-1 libicu72 libsodium23 libxml2'
cd "$folder"
# shellcheck disable=SC2086
apt-get -qq download "$package" $libraries 2>/dev/null || { echo "needs Debian 12 with the package $package"; exit 1; }
for file in *.deb; do dpkg -x "$file" .; done
LD_LIBRARY_PATH=$(echo "$folder"/usr/lib/*-linux-gnu)
export LD_LIBRARY_PATH
# Without the settings and extensions of this machine.
php() { usr/bin/php8.2 -n "$@"; }

cat >"$folder/server.mjs" <<'JS'
import { createServer } from 'node:http'
// Sends the head, a line after half a second, and keeps the answer open for 3 more seconds.
const server = createServer((request, response) => {
  if (request.url === '/plain') response.removeHeader('Transfer-Encoding')
  response.flushHeaders()
  setTimeout(() => response.write('hello\n'), 500)
  setTimeout(() => response.end(), 3500)
})
server.listen(0, '127.0.0.1', () => console.log(server.address().port))
JS
cat >"$folder/client.php" <<'PHP'
<?php
$begin = microtime(true);
$stream = fopen($argv[1], 'r');
if (isset($argv[2])) stream_set_chunk_size($stream, (int) $argv[2]);
fgets($stream);
echo microtime(true) - $begin < 3 ? "at once\n" : "when the answer ended\n";
PHP

node "$folder/server.mjs" >"$folder/port" &
until [ -s "$folder/port" ]; do sleep 0.1; done
url=http://127.0.0.1:$(cat "$folder/port")

php -r 'echo "PHP ", PHP_VERSION, "\n";'
chunked=$(php "$folder/client.php" "$url/chunked")
plain=$(php "$folder/client.php" "$url/plain")
small=$(php "$folder/client.php" "$url/chunked" 1)
printf 'the line arrives\n  in chunks: %s\n  without chunks: %s\n  in chunks, with stream_set_chunk_size 1: %s\n' "$chunked" "$plain" "$small"
[ "$chunked/$plain/$small" = 'when the answer ended/at once/at once' ] || { echo 'this has changed'; exit 1; }
