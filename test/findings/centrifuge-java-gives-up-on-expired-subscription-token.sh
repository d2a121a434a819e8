#!/usr/bin/env bash
# An app subscribes with a stored token that has expired, and has a function that returns a new one. Centrifugo 6.9.1
# answers with error 109. centrifuge-js 5.8.0 calls the function and subscribes. centrifuge-java 0.4.1 does not call it,
# and ends the subscription: it stays unsubscribed, also after a reconnect. Without a stored token, the same function
# works. `expected`, at the end, is the output that was seen.
# Needs micromamba, curl, a JDK and Maven. Building Centrifugo takes some minutes the first time.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$folder"' EXIT
cd "$folder"
exec </dev/null

cat >pom.xml <<'XML'
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>finding</groupId>
  <artifactId>finding</artifactId>
  <version>0</version>
  <dependencies>
    <dependency>
      <groupId>io.github.centrifugal</groupId>
      <artifactId>centrifuge-java</artifactId>
      <version>0.4.1</version>
    </dependency>
  </dependencies>
</project>
XML
timeout 300 mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:2.8:copy-dependencies \
  -DoutputDirectory=jars
timeout 300 npm install --prefix . --silent --ignore-scripts --no-audit --no-fund centrifuge@5.8.0 ws@8.23.3
timeout 600 micromamba create --quiet --yes --prefix "$folder/conda" --override-channels --channel conda-forge \
  go-nocgo=1.26.3
timeout 1200 env -u GOROOT CGO_ENABLED=0 GOTOOLCHAIN=local GOBIN="$folder" \
  conda/bin/go install github.com/centrifugal/centrifugo/v6@v6.9.1

cat >sign.mjs <<'JS'
import { createHmac } from 'node:crypto'

const [secret, seconds, channel] = process.argv.slice(2)
const encode = (part) => Buffer.from(JSON.stringify(part)).toString('base64url')
const exp = Math.floor(Date.now() / 1000) + Number(seconds)
const text = `${encode({ alg: 'HS256', typ: 'JWT' })}.${encode({ sub: 'ann', channel, exp })}`
console.log(`${text}.${createHmac('sha256', secret).update(text).digest('base64url')}`)
JS

cat >app.mjs <<'JS'
import { Centrifuge } from 'centrifuge'
import WebSocket from 'ws'

const [url, connectionToken, newToken, storedToken] = process.argv.slice(2)
const client = new Centrifuge(url, { token: connectionToken, websocket: WebSocket })
const getToken = async () => {
  console.log('token function')
  return newToken
}
const finish = (line) => {
  console.log(line)
  client.disconnect()
}
client
  .newSubscription('news', { token: storedToken, getToken })
  .on('error', ({ error }) => console.log(`error ${error.code}`))
  .on('subscribed', () => finish('subscribed'))
  .on('unsubscribed', ({ code }) => finish(`unsubscribed ${code}`))
  .subscribe()
client.connect()
JS

cat >App.java <<'JAVA'
import io.github.centrifugal.centrifuge.*;
import java.util.concurrent.Semaphore;

public class App {
  public static void main(String[] args) throws Exception {
    String url = args[0], connectionToken = args[1], newToken = args[2];
    var connected = new Semaphore(0);
    var answered = new Semaphore(0);
    var clientOptions = new Options();
    clientOptions.setToken(connectionToken);
    clientOptions.setTimeout(30_000);
    var client = new Client(url, clientOptions, new EventListener() {
      public void onConnected(Client client, ConnectedEvent event) {
        System.out.println("connected");
        connected.release();
      }
    });

    var options = new SubscriptionOptions();
    if (args.length > 3) options.setToken(args[3]);
    options.setMaxResubscribeDelay(1000);
    options.setTokenGetter(new SubscriptionTokenGetter() {
      public void getSubscriptionToken(SubscriptionTokenEvent event, TokenCallback callback) {
        System.out.println("token function");
        callback.Done(null, newToken);
      }
    });
    var subscription = client.newSubscription("news", options, new SubscriptionEventListener() {
      public void onError(Subscription subscription, SubscriptionErrorEvent event) {
        var cause = ((SubscriptionSubscribeError) event.getError()).getError();
        System.out.println("error " + ((ReplyError) cause).getCode());
      }

      public void onSubscribed(Subscription subscription, SubscribedEvent event) {
        System.out.println("subscribed");
        answered.release();
      }

      public void onUnsubscribed(Subscription subscription, UnsubscribedEvent event) {
        System.out.println("unsubscribed " + event.getCode());
        answered.release();
      }
    });

    client.connect();
    connected.acquire();
    subscription.subscribe();
    answered.acquire();
    Thread.sleep(5000);
    client.disconnect();
    Thread.sleep(1000);
    client.connect();
    connected.acquire();
    Thread.sleep(5000);
    System.out.println("state " + subscription.getState());
    System.exit(0);
  }
}
JAVA
javac -cp 'jars/*' App.java

secret=$(node -p 'crypto.randomUUID()')
port=$(node -e "const s = net.createServer().listen(0, '127.0.0.1', () => { console.log('%d', s.address().port); s.close() })")
cat >config.json <<JSON
{
  "http_server": { "address": "127.0.0.1", "port": $port },
  "client": { "token": { "hmac_secret_key": "$secret" } },
  "health": { "enabled": true },
  "usage_stats": { "disabled": true }
}
JSON
timeout 300 ./centrifugo --config config.json >server.log 2>&1 &
curl --silent --fail --noproxy '*' --max-time 5 --retry 30 --retry-delay 1 --retry-connrefused --output /dev/null \
  "http://127.0.0.1:$port/health" || { cat server.log; exit 1; }

args=("ws://127.0.0.1:$port/connection/websocket" "$(node sign.mjs "$secret" 3600)" "$(node sign.mjs "$secret" 3600 news)")
expired=$(node sign.mjs "$secret" -60 news)
run() { timeout 60 "$@" | paste -s -d , | sed 's/,/, /g'; }
output="centrifuge-js, expired token: $(run node app.mjs "${args[@]}" "$expired" || true)
centrifuge-java, no token: $(run java -cp '.:jars/*' App "${args[@]}" || true)
centrifuge-java, expired token: $(run java -cp '.:jars/*' App "${args[@]}" "$expired" || true)"
echo 'Centrifugo 6.9.1, centrifuge-js 5.8.0, centrifuge-java 0.4.1'
echo "$output"
expected='centrifuge-js, expired token: error 109, token function, subscribed
centrifuge-java, no token: connected, token function, subscribed, connected, subscribed, state SUBSCRIBED
centrifuge-java, expired token: connected, error 109, unsubscribed 109, connected, state UNSUBSCRIBED'
[ "$output" = "$expected" ] || { echo 'this has changed'; exit 1; }
