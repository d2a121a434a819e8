// Loads the optional NATS packages, and builds the options for connecting to NATS.
import type * as JetStream from '@nats-io/jetstream'
import type * as Transport from '@nats-io/transport-node'
import type { NodeConnectionOptions } from '@nats-io/transport-node'
import { getErrorMessage } from '../../../shared/error-message.js'
import { NodeError } from '../../../shared/errors.js'
import type { ClusterTransportOptions } from '../transport.js'

/** The NATS packages. They are optional and loaded only with `--jetstream`. */
export interface Nats {
  readonly transport: typeof Transport
  readonly jetstream: typeof JetStream
}

export interface NatsAccess {
  readonly nats: Nats
  readonly connection: Transport.NatsConnection
  readonly manager: JetStream.JetStreamManager
  /** The subjects that NATS has lately refused for lack of a permission, with `*` as their last token. */
  readonly denied?: { has(subject: string): boolean }
  /** Receives the info of each JetStream stream that the node opens. */
  readonly onOpened?: (info: JetStream.StreamInfo) => void
  readonly log?: ClusterTransportOptions['report']
}

/** The JetStream API expresses times in nanoseconds. */
export const nanosPerMs = 1_000_000
/** The timeout for a request to the JetStream API. */
export const requestMs = 3000

/**
 * The first release of NATS that may replicate JetStream streams. The scripts in `test/findings/` show how earlier ones lose
 * data.
 */
const replicatesFrom = '2.10.27'

/** Returns why the connected server may not have a JetStream stream with this many replicas, or undefined if it may. */
export const checkVersion = (
  connection: Transport.NatsConnection | undefined,
  replicas: number,
): string | undefined => {
  const { version = replicatesFrom } = connection?.info ?? {}
  if (replicas === 1 || version.localeCompare(replicatesFrom, 'en', { numeric: true }) >= 0) return undefined
  const remedy = `upgrade NATS to ${replicatesFrom} or later, or set --jetstream-replicas 1`
  return `NATS ${version} can lose data in replicated streams: ${remedy}`
}

/**
 * The JetStream error codes for a JetStream stream or a message that exceeds a limit of the account or of the servers.
 */
const limitErrorCodes: readonly unknown[] = [10002, 10023, 10027, 10028, 10047]

/**
 * True if a limit of NATS causes this error. A full JetStream stream and full servers have no error codes of their own.
 */
export const isFull = ({ code, message }: Error & { readonly code?: unknown }): boolean =>
  limitErrorCodes.includes(code) ||
  /maximum bytes exceeded|exceeds (account|maximum)|insufficient storage/.test(message)

const permanentErrors = /Permissions Violation|upgrade NATS|replicas > 1|no suitable peers|server limit|consumers limit/

/** True if repeating the request cannot help until an operator has changed NATS. */
export const isPermanent = (error: unknown): error is Error =>
  error instanceof Error && (isFull(error) || permanentErrors.test(error.message))

/** True if a server has stayed silent, as one with `handshake_first` does until the client begins TLS. */
export const isUngreeted = (error: unknown): boolean => /undefined error|^timeout$/i.test(getErrorMessage(error))

/** Returns why a connection attempt has failed. The errors of the client library name no remedy. */
export const describeConnectError = (error: unknown): string => {
  if (isUngreeted(error))
    return 'the server has sent no greeting: check the address and the network. If NATS has handshake_first, use tls:// URLs'
  const message = getErrorMessage(error)
  if (!/Authorization Violation/i.test(message)) return message
  return `${message}: check the user and password in --jetstream, or --jetstream-token-file or --jetstream-credentials`
}

const packages = ['@nats-io/transport-node', '@nats-io/jetstream'] as const

/** Imports the optional NATS packages. Tests pass their own `load` function. */
export const loadNats = async (
  load = (name: string): Promise<unknown> => import(/* webpackIgnore: true */ name),
): Promise<Nats> => {
  try {
    const [transport, jetstream] = await Promise.all(packages.map(load))
    return { transport, jetstream } as Nats
  } catch (error) {
    const advice = `run "npm install ${packages.join(' ')}", with --global if Carillon is installed globally`
    throw new NodeError('bad_option', `--jetstream needs packages that are not installed: ${advice}`, { cause: error })
  }
}

export const jetStreamDefaults = {
  /**
   * The JetStream stream's duplicate window: for this long, NATS recognizes a message that a node sends again, and does
   * not store it twice.
   */
  duplicateWindowMs: 120_000,
  /** The maximum size of one page of old messages that is fetched from a JetStream stream, in bytes. */
  maxPageBytes: 2 ** 20,
}

export type JetStreamLimits = Readonly<typeof jetStreamDefaults>

/** The options for JetStream. `src/server/config` documents them. */
export interface JetStreamOptions extends JetStreamLimits {
  readonly name: string
  readonly retentionSeconds: number
  readonly channelRetention: readonly string[]
  readonly presenceTimeout: number
  readonly jetstream: string
  readonly jetstreamPrefix: string
  readonly jetstreamReplicas: number
  readonly jetstreamStorage: 'file' | 'memory'
  readonly jetstreamRetentionSeconds: number
  readonly jetstreamRetentionBytes: number
  readonly jetstreamTlsCa: string
}

const parseUrls = (log: string): readonly URL[] =>
  log.split(',').map((each) => new URL(each.includes('://') ? each : `nats://${each}`))

/** The certificates and credentials for NATS, which a reload may replace. */
export type NatsSecrets = Pick<ClusterTransportOptions, 'tls' | 'natsLogin'>

/**
 * Returns the credentials for one connection attempt: a user and password from the server URLs, a token, or a
 * credentials file or a bare NKey seed, which sign the server's `nonce`.
 */
const authenticate = ({ transport }: Nats, { natsLogin }: NatsSecrets, nonce?: string): Transport.Auth => {
  const { servers = '', token, credentials } = natsLogin ?? {}
  const login = parseUrls(servers).find(({ username }) => username !== '')
  const createSigner = credentials?.startsWith('SU') ? transport.nkeyAuthenticator : transport.credsAuthenticator
  return {
    ...(login && { user: decodeURIComponent(login.username), pass: decodeURIComponent(login.password) }),
    ...(token && { auth_token: token }),
    ...(credentials && createSigner(Buffer.from(credentials))(nonce)),
  } as Transport.Auth
}

/**
 * Returns the connection options for the NATS client. Credentials and certificates are read again at each connection
 * attempt, so that a reload takes effect. With `handshakeFirst`, TLS begins before the server's greeting.
 */
export const connectionOptions = (
  { name, jetstream, jetstreamTlsCa }: JetStreamOptions,
  nats: Nats,
  secrets: () => NatsSecrets,
  handshakeFirst = false,
): NodeConnectionOptions => {
  // The node presents its own certificate to NATS servers that request a client certificate.
  const tls = {
    handshakeFirst,
    get ca() {
      return secrets().natsLogin?.ca ?? ''
    },
    get cert() {
      return secrets().tls?.cert ?? ''
    },
    get key() {
      return secrets().tls?.key ?? ''
    },
  }
  const usesTls = jetstreamTlsCa !== '' || jetstream.includes('tls://')

  return {
    name: `carillon ${name}`.trim(),
    servers: parseUrls(jetstream).map(({ protocol, host }) => `${protocol}//${host}`),
    maxReconnectAttempts: -1,
    reconnectTimeWait: 250,
    reconnectJitter: 100,
    timeout: 3000,
    // The NATS connection is considered lost after two unanswered pings.
    pingInterval: 2000,
    maxPingOut: 2,
    ...(usesTls && { tls }),
    authenticator: (nonce) => authenticate(nats, secrets(), nonce),
  }
}
