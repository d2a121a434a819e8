// The HTTP routes about the node itself: health checks, `/cluster`, `/metrics`, admin queries and the web pages.
// `ClientPort` mounts these routes on the client, admin and health ports. Only admins see the node's full state.
// Other clients learn at most the URLs of the nodes, and clients behind a proxy do not learn even the URLs.

import type { NodeId } from '../../core/log/node-id.js'
import type { ObserverStatus, Status } from '../../core/status.js'
import { describeNoLink } from '../../shared/diagnosis.js'
import { NodeError, type Refusal } from '../../shared/errors.js'
import { wrongHost } from '../http/access/allowed-hosts.js'
import { isForwarded } from '../http/access/client-address.js'
import { isSameOrigin } from '../http/access/cors.js'
import { Directory, describeClusterIdentity } from '../http/directory.js'
import { toErrorResponse } from '../http/errors.js'
import type { QueryParameters } from '../http/query-parameters.js'
import type { HttpRequest, RequestContext, Route } from '../http/request.js'
import { json } from '../http/response.js'
import { toByteString } from '../json/to-byte-string.js'
import { isLoopback } from '../runtime/address.js'
import { version } from '../runtime/version.js'
import { type AdminResponse, barePage, client, example, openapi, page, trialExample } from './assets.js'
import { type Inspection, listInspectionParameters } from './inspect/routes.js'
import type { StartSurvey, Surveys } from './inspect/surveys.js'
import { Metrics, type Snapshot } from './metrics.js'
import type { Siblings } from './siblings.js'

export interface AdminParts {
  readonly siblings?: Siblings | undefined
  /** Enables `/cluster/nodes`. */
  readonly surveys?: Surveys | undefined
  /** Makes all nodes forget the crashed node with this id. */
  readonly removeNode?: (id: NodeId) => void
}

const notReady = 'the node is not ready; `carillon status` and the log of the node say why'

const forAdminsOnly =
  'only an admin may see this: use an API key with the admin permission (--api-key-file), a token with the claim admin that the shared secret has signed, or --admin-listen. Without --auth, ask the node on its own machine, and not through a proxy'

/**
 * Returns true if the client is an admin, who may see the node's full state. Returns false if the client may see only
 * the public part, and rejects if it may see nothing. If `needsKey` is true and the node has access control, even a
 * client of the admin port must authenticate.
 */
type IsAdmin = (request: HttpRequest, needsKey?: boolean) => boolean | Promise<boolean>

/** The routes about the node itself. `/livez` and `/readyz` work while the node is starting. */
export class Admin {
  /**
   * True once the node has announced its shutdown. `/readyz` fails from then on, although the node still serves
   * requests for a moment.
   */
  isStopping = false
  /**
   * True once `/readyz` has been requested. A load balancer is then probably watching that route, so a shutdown must
   * give the load balancer time to notice.
   */
  isChecked = false
  /**
   * Passes a request of the example page to `carillon cluster`, which has started this node. Set only in such a local
   * trial cluster.
   */
  sendTrialRequest: ((request: TrialRequest) => void) | undefined
  readonly metrics: Metrics
  readonly directory: Directory
  readonly #surveyNodes: StartSurvey<null, object | null> | undefined

  /**
   * Creates the admin routes. `context` holds the options and the authenticator of the port that serves clients.
   * `snapshot` returns the current state of the whole node, including its worker processes.
   */
  constructor(
    private readonly context: Pick<RequestContext, 'node' | 'options' | 'allowedHosts' | 'authenticator'>,
    private readonly snapshot: () => Snapshot,
    private readonly parts: AdminParts,
    private readonly inspection: Inspection = {},
  ) {
    this.metrics = new Metrics(snapshot, parts.siblings?.collectMetrics)
    this.directory = new Directory(() => snapshot().status, context.options)
    // A worker replies with null, because the report of its main process covers the whole node.
    this.#surveyNodes = parts.surveys?.define(
      'status',
      () => (parts.siblings?.health ? null : this.#createReport()),
      true,
    )
  }

  /**
   * The admin routes on the client port. With access control, the node's full state is shown to admin tokens and API
   * keys. Without access control, it is shown to programs on the same machine. Other clients see at most the nodes'
   * URLs.
   */
  get clientPortRoutes(): readonly Route[] {
    const home = servesDemo(this.context) ? page : barePage
    return [
      ...this.#routes(home, (request) => this.#isAdminByClientPort(request), maySeeReason),
      route('/example', (request) => this.#handleExample(request), 'any'),
      route('/example/stop', (request) => this.#handleTrialRequest(request, 'stop', 'node'), ['node'], ['POST']),
      route('/example/respond', (request) => this.#handleTrialRequest(request, 'respond', 'id'), ['id'], ['POST']),
    ]
  }

  /** The routes of `--admin-listen`. Everyone who can reach that port sees the state of the node. */
  get adminPortRoutes(): readonly Route[] {
    const routes = this.#routes(barePage, (request, needsKey) => {
      const { host } = request.headers
      if (!this.context.allowedHosts.isSafe(host)) request.deny('admin', wrongHost(host))
      if (needsKey && this.context.authenticator)
        request.deny(
          'admin',
          new NodeError('forbidden', 'the admin port is read-only: use the client port and an API key'),
        )
      request.reportAccess('admin')
      return true
    })
    const example = route(
      '/example',
      () => {
        throw new NodeError('not_found', 'this is the admin port: open /example on the client port, by default 7400')
      },
      'any',
    )
    return [...routes, example]
  }

  /**
   * The routes of `--health-listen`. They never say why the node is not ready, because the reason can name internal
   * addresses. That holds for local clients, too: behind a sidecar proxy, every client looks local.
   */
  get healthPortRoutes(): readonly Route[] {
    return this.#healthRoutes(() => false)
  }

  #healthRoutes(showsReason: (request: HttpRequest) => boolean): readonly Route[] {
    return [
      { ...route('/livez', () => this.#handleLiveness()), isProbe: true },
      {
        ...route('/readyz', (request) => this.#handleReadiness(request, showsReason(request)), ['balance']),
        isProbe: true,
      },
    ]
  }

  /**
   * Returns the routes that the client port and the admin port share. `home` is the status page to serve, and `isAdmin`
   * decides who may see the node's full state.
   */
  #routes(home: typeof page, isAdmin: IsAdmin, showsReason = (_request: HttpRequest) => true): readonly Route[] {
    const forAdmins =
      (show: (request: HttpRequest) => AdminResponse | Promise<AdminResponse>, needsKey = false) =>
      async (request: HttpRequest) => {
        if (!(await isAdmin(request, needsKey))) throw new NodeError('forbidden', forAdminsOnly)
        return show(request)
      }

    const statusPage = forAdmins(({ headers }) => home().createResponse(headers))
    const metrics = forAdmins(() => this.#handleMetrics())
    const nodes = forAdmins(() => this.#handleNodes())
    const remove = forAdmins((request) => this.#handleRemove(request), true)
    const inspect = (handler: Inspection[string]) => forAdmins(async (request) => asJson(await handler(request)), true)
    return [
      ...this.#healthRoutes(showsReason),
      route('/cluster', async (request) => this.#handleCluster(request, await isAdmin(request)), ['server']),
      route('/cluster/nodes', nodes),
      route('/cluster/members', remove, ['name'], ['DELETE']),
      ...Object.entries(this.inspection).map(([path, handler]) =>
        route(path, inspect(handler), listInspectionParameters(path)),
      ),
      route('/metrics', metrics),
      route('/', (request) => statusPage(request).catch((error) => loginPage(home, error, request)), 'any'),
      route('/carillon.js', ({ headers }) => client().createResponse(headers), 'any'),
      route('/openapi.yaml', ({ headers }) => openapi().createResponse(headers), 'any'),
    ]
  }

  /**
   * Resolves with true if this client of the client port is an admin. With access control, its credentials decide that.
   * Otherwise it must be a program on this machine. Rejects with a NodeError if the client may see nothing at all.
   */
  async #isAdminByClientPort(request: HttpRequest): Promise<boolean> {
    if (request.context.authenticator) {
      await request.authenticate('admin')
      const { isAdmin = false } = request.identity
      request.reportAccess('admin', undefined, isAdmin ? undefined : new Error('the client is not an admin'))
      return isAdmin
    }
    const { host } = request.headers
    if (isLocal(request) && this.context.allowedHosts.isSafe(host)) return true
    this.context.allowedHosts.check(host)
    return false
  }

  /** Why this process is not ready, or undefined if it is ready. Throws NodeError while the node is starting. */
  get unready(): Refusal | undefined {
    const { node } = this.context
    if (this.isStopping || node.draining) return { code: 'draining', reason: 'the node is stopping' }
    if (node.ready) return undefined
    return { code: 'not_ready', reason: explainUnready(node.status()) }
  }

  /** Handles `/readyz`. Throws NodeError if the node is not ready, with the reason only if `showsReason` is true. */
  #handleReadiness({ query }: HttpRequest, showsReason: boolean): AdminResponse {
    this.isChecked = true
    const refusal = this.parts.siblings?.unready ?? this.unready
    if (refusal) {
      const mayExplain = showsReason || refusal.code === 'draining'
      throw new NodeError(refusal.code, mayExplain ? refusal.reason : notReady)
    }
    // A node that should get no new clients (it is out of rotation) fails only `/readyz?balance`, which load balancers
    // poll, and still passes plain `/readyz`. Otherwise a rolling update that changes an auth key would stall: the
    // first updated node is out of rotation because its key differs, and would never become ready.
    if (this.context.node.health?.isOutOfRotation && new URLSearchParams(query).has('balance'))
      throw new NodeError('not_ready', 'this node is out of rotation; `carillon doctor` says why')
    return asJson({ status: 'ready' })
  }

  /** Handles `/livez`, which fails only in a worker whose main process hangs. */
  #handleLiveness(): AdminResponse {
    if (this.parts.siblings?.isMainHung)
      throw new NodeError('not_ready', 'the main process of the node is unresponsive: restart the node')
    return asJson({ status: 'ok' })
  }

  /** Handles `/cluster`: the full status for an admin, and at most the list of nodes for anybody else. */
  #handleCluster(request: HttpRequest, isAdmin: boolean): AdminResponse {
    // A request with `?server=` comes from a client library that is discovering nodes. Send it only the list of nodes
    // rather than the full status, even if it has the `admin` permission.
    if (!isAdmin || request.query.startsWith('server=')) {
      const { withLoads, hidden } = this.directory.getListing()
      return { headers: json, body: isAdmin || this.directory.isShownTo(request) ? withLoads : hidden }
    }
    return asJson(this.#createReport(), withoutPeerFields)
  }

  /** Collects every node's `/cluster` report over the peer links, for tools that can reach only one address. */
  async #handleNodes(): Promise<AdminResponse> {
    const { values = [], answered, missing } = (await this.#surveyNodes?.(null)) ?? {}
    return asJson({ answered, missing, nodes: values.filter((report) => report !== null) }, withoutPeerFields)
  }

  /** Returns the node's full status for admins, with its readiness, version and connection limits. */
  #createReport(): object {
    const { status } = this.snapshot()
    const { maxConnections, maxStreamingConnections } = this.context.options
    // Each worker enforces the limits separately, so the node's limits are multiplied by the number of workers.
    const processes = status.workers?.length || 1
    const limits = {
      connections: maxConnections * processes,
      streaming_connections: maxStreamingConnections * processes,
    }
    // Compute the `ready` field of the status response in the same way as `/readyz`, so that the two never disagree.
    const unready = (this.parts.siblings?.unready ?? this.unready)?.reason
    const readiness = { ready: unready === undefined, unready, ...(this.isStopping && { state: 'draining' }) }
    return { ...status, ...readiness, ...describeClusterIdentity(status), version, limits }
  }

  /**
   * Handles `DELETE /cluster/members?name=…`. Requests from web pages are refused, because without `--auth` any page in
   * a local browser would count as an admin.
   */
  #handleRemove({ query, headers }: HttpRequest): AdminResponse {
    if (headers.origin !== undefined) throw new NodeError('forbidden', 'web pages may not remove nodes')
    const name = new URLSearchParams(query).get('name') ?? ''
    const { members, observers = [], observer } = this.snapshot().status
    const member = members.find((each) => each.name === name)
    const isRunningMember = member?.state === 'alive' || member?.state === 'partitioned'
    const isObserver = observers.some((each) => each.name === name)
    if (isRunningMember || isObserver)
      throw new NodeError(
        'node_running',
        `${name} is running: stop it, and the other nodes will forget it by themselves`,
      )
    if (observer) throw new NodeError('not_found', 'an observer knows only the running members: ask a member')
    if (!member)
      throw new NodeError('not_found', `no node is named "${name}"; there are ${members.map((each) => each.name)}`)
    this.parts.removeNode?.(member.id)
    return asJson({ name })
  }

  async #handleMetrics(): Promise<AdminResponse> {
    const text = await this.metrics.format()
    return {
      headers: ['Content-Type', this.metrics.contentType, 'Cache-Control', 'no-store'],
      body: toByteString(text),
    }
  }

  /**
   * Serves the example chat page. Its streamed response and its buttons for stopping nodes are included only if this
   * client may use them (see `#handleTrialRequest`).
   */
  #handleExample(request: HttpRequest): AdminResponse {
    if (!servesDemo(this.context))
      throw new NodeError('not_found', 'a node with authentication serves the demo only with --example')
    const mayControlTrial = this.sendTrialRequest && isLocal(request)
    const asset = mayControlTrial ? trialExample() : example()
    return asset.createResponse(request.headers)
  }

  /**
   * Asks the local trial cluster (`carillon cluster`) to stop a node, or to stream a response. The query's `parameter`
   * says which one. The request must come from one of this node's own pages, opened on this machine. Other sites cannot
   * forge the Host and Origin headers that prove this.
   */
  #handleTrialRequest(request: HttpRequest, action: TrialRequest['action'], parameter: string): AdminResponse {
    const { headers, query } = request
    if (!this.sendTrialRequest)
      throw new NodeError('not_found', 'this route exists only in a trial cluster that `carillon cluster` runs')
    const isOwnPage =
      this.context.allowedHosts.isSafe(headers.host) && isSameOrigin(headers.origin ?? '', headers, false)
    if (!isLocal(request) || !isOwnPage)
      throw new NodeError('forbidden', 'only a page of this node, opened on the machine itself, may do this')
    this.sendTrialRequest({ action, name: new URLSearchParams(query).get(parameter) ?? '' })
    return asJson({})
  }
}

/** What the example page asks of a trial cluster. `name` is the node to stop, or the id of the response to stream. */
export interface TrialRequest {
  readonly action: 'stop' | 'respond'
  readonly name: string
}

const servesDemo = ({ authenticator, options }: Admin['context']): boolean => !authenticator || options.example

/** A `JSON.stringify` replacer that leaves out the fields that only peers may see, such as the digests of settings. */
const withoutPeerFields = (name: string, value: unknown): unknown =>
  ['settings', 'removed', 'absent_observers', 'excluded_members'].includes(name) ? undefined : value

/** Explains why an observer is not ready: how far it is behind, and which node it follows. */
const explainObserverLag = ({ source, behind_ms: behindMs }: ObserverStatus): string => {
  const where =
    source === '' ? 'this observer is not connected to any node that it could follow' : `it follows ${source}`
  if (behindMs === undefined) return `the observer has not caught up yet: ${where}`
  const lag = source === '' ? 'behind' : `${(behindMs / 1000).toFixed(1)} s behind`
  return `the observer is ${lag}: ${where}`
}

/** Returns the most specific explanation that the status has for why the node is not ready. */
const explainCause = ({ log, refusals = [], observer, unready }: Status): string => {
  if (observer?.source) return explainObserverLag(observer)
  if (log.kind === 'jetstream' && log.reason) return log.reason
  const [refusal] = refusals
  if (refusal) return describeNoLink(refusal)
  return observer ? explainObserverLag(observer) : (unready ?? 'the node is joining')
}

/**
 * Explains why the node is not ready: the addresses that it cannot reach, the cause, and how far it is behind. The cause
 * may end with a command, which no address must follow.
 */
const explainUnready = (status: Status): string => {
  const { catch_up: catchUp, unreached = [] } = status
  const parts = [...unreached.map(describeNoLink), explainCause(status), ...(catchUp ? [`it is ${catchUp}`] : [])]
  return [...new Set(parts)].join('; ')
}

/**
 * True if the client runs on the node's own machine. A local proxy does not count, because its clients may be remote.
 */
const isLocal = (request: HttpRequest): boolean =>
  isLoopback(request.connection.address) && !isForwarded(request.headers)

/**
 * True if `/readyz` may tell this client why the node is not ready. Not every client may know, because the reason can
 * name internal addresses, and `/readyz` requires no token.
 */
const maySeeReason = (request: HttpRequest): boolean =>
  request.context.authenticator ? isLocal(request) : !isForwarded(request.headers)

/**
 * Responds to a browser's unauthorized request with the status page, keeping the 401 or 403 status code. A browser
 * cannot send a token when the user types a URL, so the page asks the user for a token. The page itself reveals nothing
 * about the node.
 */
const loginPage = (home: typeof page, error: unknown, request: HttpRequest): AdminResponse => {
  const refusal = toErrorResponse(error)
  const needsToken = refusal.status === 401 || refusal.status === 403
  if (!needsToken || !/\btext\/html\b/i.test(request.headers.accept ?? '')) throw error
  request.context.counters.recordRefusal(refusal, request.logContext)
  const { body, headers } = home().createUncachedResponse(request.headers)
  return { status: refusal.status, headers: [...headers, ...refusal.headers], body }
}

const asJson = (value: unknown, replacer?: typeof withoutPeerFields): AdminResponse => ({
  headers: json,
  body: toByteString(JSON.stringify(value, replacer)),
})

/** Creates a route that responds with the result of `show`, or with the error that it throws. */
const route = (
  path: string,
  show: (request: HttpRequest) => AdminResponse | Promise<AdminResponse>,
  parameters: QueryParameters = [],
  methods = ['GET', 'HEAD'],
): Route => {
  const handler = async (request: HttpRequest): Promise<void> => {
    const { status = 200, headers, body } = await show(request)
    request.respond(status, headers, body)
  }
  return { path, methods, parameters, handle: (request) => void handler(request).catch((error) => request.fail(error)) }
}
