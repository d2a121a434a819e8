// Handles a publish over HTTP whose body is not JSON: the raw bytes of one message, or a binary request.
import { binaryRequestType, payloadStart } from '../../../shared/binary-frames.js'
import { parseJson } from '../../../shared/parse-json.js'
import { checkQuery } from '../../http/query-parameters.js'
import type { HttpRequest } from '../../http/request.js'
import { refuse } from '../../json/fields.js'
import { JsonReader } from '../../json/reader.js'
import { RawPayloads, splitBinaryRequest } from './binary-request.js'
import { KnownPublisher, publish, publishFields } from './publish.js'
import { decodeQueryValue } from './query.js'

/** The query parameters of a raw body. Each stands for the field of its name, and only `channel` may be repeated. */
export const rawBodyParameters = ['channel', 'key', 'ttl', 'ephemeral', 'min_replicas']

/** Returns the JSON request that the query of a raw body stands for, so that the same code checks both. */
const toJsonRequest = (query: string, bytes: number): Buffer => {
  const channels: string[] = []
  const fields: { [name: string]: unknown } = { bytes }
  for (const pair of query.split('&')) {
    const [name = '', ...rest] = pair.split('=')
    if (!rawBodyParameters.includes(name)) continue
    const value = decodeQueryValue(rest.join('='))
    if (name in fields) refuse(`${name} is given twice`)
    if (name === 'channel') channels.push(value)
    else fields[name] = name === 'key' ? value : (parseJson(value) ?? value)
  }
  if (channels.length === 0) refuse('a raw body needs its channel in the URL, as in ?channel=orders')
  return Buffer.from(JSON.stringify({ channels, ...fields }))
}

export const publishBytes = (request: HttpRequest, body: Buffer): void => {
  const { query, headers, context } = request
  const isRawBody = headers['content-type'] !== binaryRequestType
  checkQuery(query, isRawBody ? rawBodyParameters : [])
  const parts = isRawBody
    ? ([toJsonRequest(query, body.length), new RawPayloads(Buffer.concat([Buffer.of(payloadStart), body]))] as const)
    : splitBinaryRequest(body)
  const [json, payloads] = parts ?? refuse('a binary request has a zero byte after its JSON')
  publish(request, new JsonReader(json, context.options), headers, publishFields, new KnownPublisher(request), payloads)
}
