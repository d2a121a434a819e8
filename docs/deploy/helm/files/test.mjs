// The script of `helm test`: publishes a message at the first member, reads it at each of the others, and then runs
// `carillon doctor`.
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import http from 'node:http'
import https from 'node:https'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'

const { REPLICAS, CARILLON_SERVER, CARILLON_TOKEN } = process.env
const service = new URL(CARILLON_SERVER)
const channel = 'carillon-doctor'

/** Checks are repeated until then, because DNS caches lack the pods' addresses after an installation or a rollout. */
const giveUpMs = Date.now() + 120_000

const fail = (message) => {
  console.log(`error    ${message}`)
  process.exit(1)
}

/** Sends a request to one pod, and returns the response's JSON. The pod's certificate must name the Service. */
const post = async (pod, route, body) => {
  const authorization = CARILLON_TOKEN ? { Authorization: `Bearer ${CARILLON_TOKEN}` } : {}
  const request = (service.protocol === 'https:' ? https : http).request({
    host: `${pod}.${service.hostname}-peers`,
    port: 7400,
    servername: service.hostname,
    method: 'POST',
    path: `/main/bus/${route}`,
    headers: { Host: service.host, 'Content-Type': 'application/json', ...authorization },
    agent: false,
    signal: AbortSignal.timeout(15_000),
  })
  const [response] = await once(request.end(JSON.stringify(body)), 'response').catch((error) => {
    throw new Error(`${pod} is unreachable: ${error.message}`)
  })

  const content = await text(response)
  const refusal = `${pod} refuses to ${route}: ${content.trim()}`
  if (response.statusCode === 401 || response.statusCode === 403)
    fail(`${refusal} The Secret's admin-key must be an API key with: admin publish=${channel} subscribe=${channel}`)
  if (response.statusCode !== 200) throw new Error(refusal)
  return JSON.parse(content)
}

const exchange = async (writer, reader) => {
  const { cursor } = await post(reader, 'poll', { channels: [channel], cursor: 'now', timeout: 0 })
  const { message_id: id } = await post(writer, 'publish', { channel, message: { test: true } })
  const { messages } = await post(reader, 'poll', { channels: [channel], cursor, timeout: 10 })
  const hasArrived = messages.some(({ message }) => message.message_id === id)
  if (!hasArrived) throw new Error(`A message that was published at ${writer} has not reached ${reader}.`)
  console.log(`ok       A message that was published at ${writer} has reached ${reader}.`)
}

const runDoctor = () => {
  const { status, stdout, stderr } = spawnSync('carillon', ['doctor', '--timeout', '30'], { encoding: 'utf8' })
  if (status !== 0) throw new Error(`carillon doctor has found a problem:\n${stdout}${stderr}`)
  console.log(stdout.trimEnd())
}

const retry = async (check) => {
  for (;;) {
    try {
      return await check()
    } catch (error) {
      if (Date.now() > giveUpMs) fail(error.message)
      await sleep(3000)
    }
  }
}

const [writer, ...others] = Array.from({ length: Number(REPLICAS) }, (_, i) => `${service.hostname}-${i}`)
const readers = others.length > 0 ? others : [writer]
for (const reader of readers) await retry(() => exchange(writer, reader))
await retry(runDoctor)
