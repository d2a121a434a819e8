import { coreDefaults as core } from '../core/options.js'
import type { Specs } from './option-spec.js'

const kib = 2 ** 10
const mib = 2 ** 20
const gib = 2 ** 30

// biome-ignore format: a table with two lines per option
export const jetstream = {
  jetstream: { kind: 'servers', default: '', blank: true, masked: true, max: 4096,
    help: 'Use NATS JetStream at these servers (nats://host:4222,…) as the log. Nodes then need no peers.' },
  jetstreamPrefix: { kind: 'word', default: 'carillon', min: 1, max: 32,
    advanced: true, help: 'Prefix of the names of streams and subjects; nodes with the same prefix form one cluster.' },
  jetstreamReplicas: { kind: 'count', default: 1, min: 1, max: 5,
    advanced: true, help: 'Replicas of each stream that a node creates.' },
  jetstreamStorage: { kind: 'choice', default: 'file', choices: ['file', 'memory'],
    advanced: true, help: 'Storage of each stream that a node creates.' },
  jetstreamRetentionSeconds: { kind: 'seconds', default: 0, min: 0, max: 31_536_000,
    advanced: true, help: 'How long the NATS servers keep messages; 0 uses --retention-seconds.' },
  jetstreamRetentionBytes: { kind: 'bytes', default: core.retentionBytes, min: mib, max: 1024 * gib,
    advanced: true, help: 'Maximum bytes of one stream; the NATS servers reserve this much.' },
  jetstreamDuplicateWindow: { kind: 'seconds', default: 120, min: 0.1, max: 3600,
    advanced: true, help: 'How long the NATS servers detect a message that a node sends again.' },
  jetstreamPageBytes: { kind: 'bytes', default: mib, min: kib, max: 64 * mib,
    advanced: true, help: 'Message bytes fetched at once for subscribers of old messages.' },
  maxJetstreamDatabases: { kind: 'count', default: core.databasesMax, min: 1, max: 65_536, core: 'databasesMax',
    advanced: true, help: 'Maximum databases; each has its own stream.' },
  jetstreamCredentials: { kind: 'text', default: '', blank: true,
    advanced: true, help: 'File with NATS credentials (.creds).' },
  jetstreamTokenFile: { kind: 'text', default: '', blank: true,
    advanced: true, help: 'File with the token for the NATS servers.' },
  jetstreamTlsCa: { kind: 'text', default: '', blank: true,
    advanced: true, help: 'File with the CA certificates (PEM) of the NATS servers.' },
  jetstreamTlsCert: { kind: 'text', default: '', blank: true,
    advanced: true, help: 'File with the client certificate (PEM) for the NATS servers.' },
  jetstreamTlsKey: { kind: 'text', default: '', blank: true,
    advanced: true, help: 'File with the private key (PEM) of --jetstream-tls-cert.' },
} as const satisfies Specs
