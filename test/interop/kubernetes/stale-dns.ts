// Preloaded into a node: resolves the names in the variable DNS_RECORDS, whose answers never change.
import dns from 'node:dns/promises'
import { syncBuiltinESMExports } from 'node:module'

const records: Record<string, string[]> = JSON.parse(process.env['DNS_RECORDS'] ?? '{}')
const lookup = (name: string) => Promise.resolve((records[name] ?? [name]).map((address) => ({ address, family: 4 })))
Object.assign(dns, { lookup })
syncBuiltinESMExports()
