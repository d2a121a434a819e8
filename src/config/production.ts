import { statSync } from 'node:fs'
import { trytondOf } from '../protocols/tryton/authenticator.js'
import { isLoopback, parseAddress } from '../runtime/address.js'
import { readTextSync } from '../runtime/text-file.js'
import { certificateEnds, certificateWarnings } from '../runtime/tls.js'
import type { Options } from './options.js'

interface Check {
  readonly isMissing: (options: Options) => boolean
  readonly problem: string
  readonly remedy: string
}

const isOpen = (address: string): boolean => {
  const parsed = parseAddress(address)
  return parsed !== undefined && !isLoopback(parsed.host)
}

/** True for a URL without TLS on another machine. */
const isPlainRemote = (url: string): boolean => url.startsWith('http://') && !isLoopback(new URL(url).hostname)

const secretFiles = ['secretFile', 'jwtSecretFile', 'tokenFile', 'tlsKey'] as const

const isReadableByAll = (file: string): boolean => file !== '' && (statSync(file).mode & 0o004) !== 0

const checks: readonly Check[] = [
  {
    isMissing: ({ auth }) => auth === 'none',
    problem: 'everyone who reaches the node may publish and read',
    remedy: 'require tokens with --auth jwt, or sessions of Tryton with --auth trytond=URL',
  },
  {
    isMissing: ({ listen, tlsCert }) => isOpen(listen) && tlsCert === '',
    problem: 'tokens and messages of clients can be read on the network',
    remedy: 'give --tls-cert and --tls-key, or listen on 127.0.0.1 behind a proxy with TLS',
  },
  {
    isMissing: ({ jetstream, peerListen, tlsCert }) => jetstream === '' && isOpen(peerListen) && tlsCert === '',
    problem: 'data between nodes can be read and changed on the network',
    remedy: 'give --tls-cert, --tls-key and --peer-ca, or use a private network between the nodes',
  },
  {
    isMissing: ({ jetstream, join, observe }) => jetstream === '' && join.length + observe.length === 0,
    problem: 'messages are lost if this node dies, unless others join it',
    remedy: 'start at least two nodes, and name their peer addresses in --join',
  },
  {
    isMissing: ({ auth, workers, secret, secretFile }) => auth === 'jwt' && workers !== 0 && secret + secretFile === '',
    problem: 'a ticket works only on the worker that issued it',
    remedy: 'give --secret-file',
  },
  {
    isMissing: ({ name }) => name === '',
    problem: 'the node has no name of its own',
    remedy: 'give --name, the same after each restart',
  },
  {
    isMissing: ({ jwksUrl }) => jwksUrl !== '' && isPlainRemote(jwksUrl),
    problem: 'an attacker on the network can replace the keys that verify tokens',
    remedy: 'use https:// in --jwks-url',
  },
  {
    isMissing: ({ auth }) => isPlainRemote(trytondOf(auth) ?? ''),
    problem: 'sessions of Tryton can be read on the network',
    remedy: 'use https:// in --auth trytond=URL',
  },
  {
    isMissing: ({ jwksUrl, jwtKeyFile, jwtAudience }) => (jwksUrl !== '' || jwtKeyFile !== '') && jwtAudience === '',
    problem: 'tokens that the issuer made for other applications are accepted, too',
    remedy: 'give --jwt-audience',
  },
  {
    isMissing: ({ publishRate }) => publishRate === 0,
    problem: 'one client may publish as fast as it can',
    remedy: 'give --publish-rate',
  },
  {
    isMissing: ({ auditLog }) => auditLog === '',
    problem: 'nothing records who published and subscribed',
    remedy: 'give --audit-log',
  },
  {
    isMissing: ({ adminListen }) => adminListen !== '' && isOpen(adminListen),
    problem: 'everyone who reaches --admin-listen sees the state of the node',
    remedy: 'let it listen on 127.0.0.1, or close the port for others by a firewall',
  },
  {
    isMissing: ({ corsOrigin, allowHost }) => corsOrigin.includes('*') || allowHost.includes('*'),
    problem: 'pages of every site may use the node',
    remedy: 'name the sites in --cors-origin and --allow-host instead of *',
  },
  {
    isMissing: (options) => secretFiles.some((name) => isReadableByAll(options[name])),
    problem: 'every user of this machine can read a file with secrets',
    remedy:
      'run chmod 640 on the files of --secret-file, --jwt-secret-file, --token-file and --tls-key, and chgrp with the group of the service',
  },
]

const expiring = ({ tlsCert, peerCa }: Options): readonly string[] => {
  const [cert = '', ca] = [tlsCert, peerCa].map((file) => (file === '' ? '' : readTextSync(file)))
  return certificateWarnings(certificateEnds({ cert, peerCa: ca }), Date.now())
}

/** Returns what the options lack for use in production, each with a remedy. */
export const missingForProduction = (options: Options): readonly string[] => [
  ...checks.filter(({ isMissing }) => isMissing(options)).map(({ problem, remedy }) => `${problem}: ${remedy}`),
  ...expiring(options),
]
