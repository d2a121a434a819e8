#!/usr/bin/env bash
# In workerd with a compatibility date before 2026-11-17, `pipeTo` resolves if the destination calls `controller.error`
# between two writes. So a failed destination looks successful. An error that `write` throws does reject the pipe, which
# is how `writeStream` fails there. Seen with workerd 1.20261217.1: "2026-11-16 resolved,rejected".
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . workerd@1.20261217.1 >&2

cat >worker.js <<'JS'
const pipeInto = (sink) => {
  const source = new ReadableStream({
    async start(controller) {
      await scheduler.wait(50)
      controller.enqueue('chunk')
      controller.close()
    },
  })
  return source.pipeTo(new WritableStream(sink)).then(() => 'resolved', () => 'rejected')
}

export default {
  async test() {
    const afterError = await pipeInto({ start: (controller) => void setTimeout(() => controller.error(new Error()), 5) })
    const afterThrow = await pipeInto({ write: () => Promise.reject(new Error()) })
    console.log(`outcomes ${afterError},${afterThrow}`)
  },
}
JS
outcomes() {
  cat >config.capnp <<CONFIG
using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (services = [
  (name = "main", worker = (modules = [(name = "worker.js", esModule = embed "worker.js")], compatibilityDate = "$1")),
]);
CONFIG
  node_modules/.bin/workerd test config.capnp 2>&1 | sed -n 's/^outcomes //p'
}
old=$(outcomes 2026-11-16)
new=$(outcomes 2026-11-17)
echo "pipeTo after controller.error, and after a failed write: 2026-11-16 $old, 2026-11-17 $new"
if [[ $old == resolved,rejected && $new == rejected,rejected ]]; then echo 'as described'; else echo 'the behaviour has changed' && exit 1; fi
