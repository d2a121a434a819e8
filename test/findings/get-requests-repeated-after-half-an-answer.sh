#!/usr/bin/env bash
# Perl's HTTP::Tiny and Ruby's Net::HTTP repeat a GET by themselves if the answer breaks off, even after the program has
# been given its beginning. The program gets the same data again in one call, and is not told. A reader of an event
# stream sees events twice, because the second request has the old Last-Event-ID.
# In Ruby `max_retries: 0` prevents it. HTTP::Tiny has no option for it.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$folder"' EXIT
packages='perl-base=5.36.0-7+deb12u4 perl-modules-5.36=5.36.0-7+deb12u4
  ruby3.1=3.1.7+really3.1.2-0+deb12u1 libruby3.1=3.1.7+really3.1.2-0+deb12u1'
cd "$folder"
# shellcheck disable=SC2086
apt-get -qq download $packages libgmp10 libyaml-0-2 2>/dev/null || { echo "needs Debian 12 with the packages $packages"; exit 1; }
for file in *.deb; do dpkg -x "$file" .; done
LD_LIBRARY_PATH=$(echo "$folder"/usr/lib/*-linux-gnu)
RUBYLIB=$folder/usr/lib/ruby/3.1.0:$(echo "$folder"/usr/lib/*-linux-gnu/ruby/3.1.0)
export LD_LIBRARY_PATH RUBYLIB
perl() { usr/bin/perl -I "$folder/usr/share/perl/5.36.0" -I "$(echo "$folder"/usr/lib/*-linux-gnu/perl-base)" "$@"; }
ruby() { usr/bin/ruby3.1 --disable-gems "$@"; }

cat >"$folder/server.mjs" <<'JS'
import { createServer } from 'node:http'
// The first answer at each path breaks off. The next one is complete.
const seen = new Set()
const server = createServer(({ url }, response) => {
  response.write('hello ')
  if (seen.has(url)) response.end()
  else setTimeout(() => response.destroy(), 200)
  seen.add(url)
})
server.listen(0, '127.0.0.1', () => console.log(server.address().port))
JS
node "$folder/server.mjs" >"$folder/port" &
until [ -s "$folder/port" ]; do sleep 0.1; done
url=http://127.0.0.1:$(cat "$folder/port")

perl -MHTTP::Tiny -e 'print "HTTP::Tiny $HTTP::Tiny::VERSION, Perl $^V\n"'
perl=$(perl -MHTTP::Tiny -e '
  my $reply = HTTP::Tiny->new->get($ARGV[0], { data_callback => sub { print $_[0] } });
  print $reply->{status};
' "$url/perl")
ruby -rnet/http -e 'puts "Net::HTTP, Ruby #{RUBY_VERSION}"'
ruby=$(ruby -rnet/http -e '
  uri = URI(ARGV[0])
  Net::HTTP.start(uri.host, uri.port) do |http|
    reply = http.request_get(uri) { |answer| answer.read_body { |piece| print piece } }
    print reply.code
  end
' "$url/ruby")
printf 'data and status of one call\n  HTTP::Tiny: %s\n  Net::HTTP: %s\n' "$perl" "$ruby"
[ "$perl/$ruby" = 'hello hello 200/hello hello 200' ] || { echo 'this has changed'; exit 1; }
