#!/usr/bin/env bash
# urllib3 1.26 takes a context from `ssl.create_default_context()`, and it works for a host name. For an IP address,
# urllib3 does not tell the context which host to check, and every request raises a bare ValueError, although the
# certificate names that address.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
package=python3-urllib3=1.26.12-1+deb12u4
apt-get -qq download "$package" python3-six 2>/dev/null || { echo "needs Debian 12 with the package $package"; exit 1; }
for file in *.deb; do dpkg -x "$file" .; done
export PYTHONPATH=$folder/usr/lib/python3/dist-packages
openssl req -x509 -newkey rsa:2048 -nodes -days 1 -subj /CN=test -keyout key.pem -out cert.pem \
  -addext subjectAltName=DNS:localhost,IP:127.0.0.1 2>/dev/null

cat >try.py <<'PYTHON'
import http.server, ssl, sys, threading, urllib3

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(b'HTTP/1.0 204 No Content\r\n\r\n')

tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain('cert.pem', 'key.pem')
server = http.server.HTTPServer(('127.0.0.1', 0), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
pool = urllib3.PoolManager(ssl_context=ssl.create_default_context(cafile='cert.pem'), retries=False, timeout=10)
try:
    print(pool.request('GET', f'https://{sys.argv[1]}:{server.server_port}/').status)
except ValueError as error:
    print(repr(error))
PYTHON

by_name=$(python3 try.py localhost)
by_address=$(python3 try.py 127.0.0.1)
printf 'urllib3 1.26.12\n  by name: %s\n  by address: %s\n' "$by_name" "$by_address"
[[ "$by_name/$by_address" = 204/ValueError* ]] || { echo 'this has changed'; exit 1; }
