/// <reference lib="esnext.array" />
// Finds the tenants that have a JetStream stream.
import { kindOf } from '../../../core/channels/names.js'
import type { NatsAccess } from './nats.js'
import { formatStreamName } from './streams.js'

/** Undoes `encodeToken` of streams.ts. A long name is hashed, so only its stream's description has it. */
const readTenant = async ({ manager }: NatsAccess, prefix: string, stream: string): Promise<string | undefined> => {
  const token = stream.slice(prefix.length + 1)
  if (!token.startsWith('_')) return token
  if (!token.startsWith('__')) return Buffer.from(token.slice(1), 'base64url').toString()
  const { description = '' } = (await manager.streams.info(stream)).config
  const tenant = /^Carillon: (.*), created \S+$/.exec(description)?.[1]
  return tenant !== undefined && formatStreamName(prefix, tenant) === stream ? tenant : undefined
}

export const listTenants = async (access: NatsAccess, prefix: string): Promise<readonly string[]> => {
  const streams = await Array.fromAsync(access.manager.streams.names(`${prefix}.db.>`))
  const tenants = await Promise.all(streams.map((stream) => readTenant(access, prefix, stream)))
  return tenants.filter((tenant): tenant is string => tenant !== undefined && kindOf(tenant) === 'public')
}
