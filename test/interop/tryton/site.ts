import { chmodSync, existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs'
import http from 'node:http'
import https from 'node:https'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { freePort, host } from '../../support/free-port.js'
import { KillOnExit } from '../../support/kill-on-exit.js'
import { fromRoot, readText } from '../../support/paths.js'
import { until } from '../../support/until.js'
import { isRoot, postgresBin, requireConda, requirePackage } from '../debian.js'
import { debianRelease, type Release } from './release.js'
import { run, Service, succeeds } from './service.js'

export const database = 'tryton'
export const password = 'a password for tests'

const proxyFile = (name: string): string => readText(`docs/deploy/tryton-${name}`)

/** The `PYTHONPATH` with the bus class and the module that it uses. */
export const classPath = `${fromRoot('src/sdk/tryton')}:${fromRoot('src/sdk/python')}`

interface Teardown {
  teardown(end: () => Promise<void>): void
}

/** The keys of a `[bus]` section. */
export interface BusSection {
  readonly [option: string]: string | number | boolean
}

const user = ['--reuid', 'postgres', '--regid', 'postgres', '--init-groups']

/** PostgreSQL refuses to run as root. setpriv replaces itself with the program, so signals reach PostgreSQL. */
const asPostgres = (file: string, args: readonly string[]): { file: string; args: readonly string[] } =>
  isRoot ? { file: 'setpriv', args: [...user, '--', file, ...args] } : { file, args }

/**
 * A Tryton site of its own: a database server, trytond and proxies, all in one folder that is removed after the
 * tests.
 */
export class Site {
  readonly folder = mkdtempSync(join(tmpdir(), 'carillon-tryton-'))
  readonly #services: Service[] = []
  readonly #killOnExit = new KillOnExit(this.folder)
  #postgresPort = 0
  #postgres: Service | undefined

  private constructor(readonly release: Release) {}

  /** Without a database server. */
  static bare(t: Teardown, release = debianRelease): Site {
    const site = new Site(release)
    t.teardown(() => site.close())
    return site
  }

  /** With an empty database server. */
  static async withPostgres(t: Teardown, release = debianRelease): Promise<Site> {
    requirePackage('postgresql')
    const site = Site.bare(t, release)
    await site.#startPostgres()
    return site
  }

  static async found(t: Teardown, release = debianRelease): Promise<Site> {
    for (const name of ['tryton-server', 'python3-psycopg2', 'tryton-client', 'tryton-sao']) requirePackage(name)
    const site = await Site.withPostgres(t, release)
    site.#makeDatabase()
    return site
  }

  get databaseUrl(): string {
    return `postgresql://postgres@${host}:${this.#postgresPort}`
  }

  /** A file in the site's folder. */
  write(name: string, text: string): string {
    const file = join(this.folder, name)
    writeFileSync(file, text, { mode: 0o644 })
    return file
  }

  configuration(name: string, port: number, bus: BusSection): string {
    const options = Object.entries(bus).map(([option, value]) => `${option} = ${value}`)
    return this.write(
      `${name}.conf`,
      [
        `[database]\nuri = ${this.databaseUrl}/`,
        `[web]\nlisten = ${host}:${port}\nroot = /usr/share/tryton-sao/www`,
        `[bus]\n${options.join('\n')}\n`,
      ].join('\n'),
    )
  }

  /** `more` is a second config file, which overrides the first. */
  async trytond(
    name: string,
    bus: BusSection,
    { more = '', loadsDatabase = true } = {},
  ): Promise<{ url: string; service: Service; file: string }> {
    const port = await freePort()
    const file = this.configuration(name, port, bus)
    const args = ['-c', file, this.write(`${name}-more.conf`, more), ...(loadsDatabase ? ['-d', database] : [])]
    const command = { name, file: `${this.release.bin}/trytond`, args }
    const service = await this.start({ ...command, env: { PYTHONPATH: classPath } }, port)
    return { url: `http://${host}:${port}`, service, file }
  }

  /**
   * nginx with the configuration of docs/integrations/tryton.md, but for the ports, or with another one. `main`
   * precedes `http`.
   */
  async nginx(
    nodes: readonly string[],
    trytond: string,
    text = proxyFile('nginx.conf'),
    main = 'events { worker_connections 16000; multi_accept on; }',
  ): Promise<string> {
    const port = await freePort()
    const server = adapted(text, port, nodes, trytond)
    const events = `pid ${this.folder}/nginx-${port}.pid;\nerror_log stderr;\n${main}\n`
    const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi']
      .map((kind) => `${kind}_temp_path ${this.folder}/nginx-${kind};`)
      .join('\n')
    const types = 'include /etc/nginx/mime.types;\naccess_log off;\n'
    const file = this.write('nginx.conf', `${events}http {\n${types}${temporary}\n${server}}\n`)
    await this.start(
      { name: 'nginx', file: requirePackage('nginx-light'), args: ['-c', file, '-g', 'daemon off;'] },
      port,
    )
    return `http://${host}:${port}`
  }

  async haproxy(nodes: readonly string[], trytond: string, text = proxyFile('haproxy.cfg')): Promise<string> {
    const port = await freePort()
    const file = this.write('haproxy.cfg', adapted(text, port, nodes, trytond))
    await this.start({ name: 'haproxy', file: requirePackage('haproxy'), args: ['-db', '-f', file] }, port)
    return `http://${host}:${port}`
  }

  /** Caddy keeps its state and its admin socket in the site's folder, and gets no certificates by itself. */
  async caddy(nodes: readonly string[], text: string): Promise<string> {
    const port = await freePort()
    const own = `{\n\tadmin unix/${this.folder}/caddy.sock\n\tauto_https off\n`
    const caddyfile = adapted(text, port, nodes).replace(':8080 {', `:${port} {`).replace(/^\{\n/m, own)
    const args = ['run', '--config', this.write('Caddyfile', caddyfile)]
    const env = { XDG_CONFIG_HOME: this.folder, XDG_DATA_HOME: this.folder }
    await this.start({ name: 'caddy', file: requireConda('caddy'), args, env }, port)
    return `http://${host}:${port}`
  }

  /** `settings` is what Traefik calls its static configuration. Traefik answers 404 until it has loaded the routes. */
  async traefik(nodes: readonly string[], routes: string, settings: string): Promise<string> {
    const port = await freePort()
    const routesFile = this.write('carillon.yml', adapted(routes, port, nodes))
    const own = adapted(settings, port, nodes).replace('/etc/traefik/carillon.yml', routesFile)
    const file = this.write('traefik.yml', `${own}global:\n  checkNewVersion: false\n`)
    await this.start({ name: 'traefik', file: requireConda('traefik'), args: ['--configFile', file] }, port)
    const probe = `${/^tls:/m.test(routes) ? 'https' : 'http'}://${host}:${port}/readyz`
    const hasRoutes = async (): Promise<boolean> => (await statusOf(probe).catch(() => 404)) !== 404
    await until('traefik has loaded its routes', hasRoutes)
    return `http://${host}:${port}`
  }

  /** Starts PgBouncer before the database server, and returns its URL without a database. */
  async pgbouncer(mode: 'session' | 'transaction', poolSize = 5): Promise<string> {
    const port = await freePort()
    const lines = [
      `[databases]\n* = host=${host} port=${this.#postgresPort} user=postgres`,
      `[pgbouncer]\nlisten_addr = ${host}\nlisten_port = ${port}\nunix_socket_dir =\nauth_type = any`,
      `pool_mode = ${mode}\ndefault_pool_size = ${poolSize}\n`,
    ]
    const file = this.write(`pgbouncer-${port}.ini`, lines.join('\n'))
    await this.start({ name: 'pgbouncer', ...asPostgres(requirePackage('pgbouncer'), [file]) }, port)
    return `postgresql://postgres@${host}:${port}`
  }

  /** The output of all programs. */
  get said(): string {
    return this.#services.map(({ said }) => said).join('')
  }

  async start(command: ConstructorParameters<typeof Service>[0], port: number): Promise<Service> {
    const service = new Service(command)
    this.#services.push(service)
    this.#killOnExit.hold(service.pid)
    return await service.listens(port)
  }

  /** Stops the database server and closes its connections. */
  async endPostgres(): Promise<void> {
    await this.#postgres?.end('SIGINT')
  }

  async close(): Promise<void> {
    for (const service of this.#services.reverse()) await service.end()
    this.#killOnExit.drop()
    rmSync(this.folder, { recursive: true, force: true })
  }

  async #startPostgres(): Promise<void> {
    this.#postgresPort = await freePort()
    const data = join(this.folder, 'postgres')
    mkdirSync(data)
    chmodSync(this.folder, 0o755)
    if (isRoot) run({ name: 'chown', file: 'chown', args: ['postgres', data] })
    const bin = postgresBin()
    const init = asPostgres(`${bin}/initdb`, ['-D', `${data}/db`, '-A', 'trust', '-U', 'postgres', '-E', 'UTF8'])
    run({ name: 'initdb', ...init })
    const settings = [`listen_addresses=${host}`, `port=${this.#postgresPort}`, `unix_socket_directories=${data}`]
    const fast = ['fsync=off', 'synchronous_commit=off', 'max_connections=200']
    const flags = [...settings, ...fast].flatMap((each) => ['-c', each])
    const command = asPostgres(`${bin}/postgres`, ['-D', `${data}/db`, ...flags])
    this.#postgres = await this.start({ name: 'postgres', ...command }, this.#postgresPort)
    await until('postgres accepts clients', () => this.#isPostgresReady())
  }

  /** False while the server starts: its port is open by then, but it refuses every client. */
  #isPostgresReady(): boolean {
    const args = ['-h', host, '-p', `${this.#postgresPort}`, '-U', 'postgres', '-d', 'postgres']
    return succeeds(`${postgresBin()}/pg_isready`, args)
  }

  #runPostgres(name: string, ...args: readonly string[]): void {
    const where = ['-h', host, '-p', `${this.#postgresPort}`, '-U', 'postgres']
    run({ name, file: `${postgresBin()}/${name}`, args: [...where, ...args] })
  }

  /** trytond needs half a minute to fill a database. So later sites restore a dump of the first one. */
  #makeDatabase(): void {
    const { series, bin } = this.release
    const admin = `${bin}/trytond-admin`
    const dump = fromRoot(`dist/test/tryton-${series}-${statSync(admin).mtimeMs}.dump`)
    this.#runPostgres('createdb', database)
    if (existsSync(dump)) {
      this.#runPostgres('pg_restore', '-d', database, dump)
      return
    }
    const file = this.configuration('admin', 0, {})
    const passwordFile = this.write('password', password)
    const args = ['-c', file, '-d', database, '--all', '--email', 'admin@example.org', '-p']
    run({
      name: 'trytond-admin',
      file: admin,
      args,
      env: { TRYTONPASSFILE: passwordFile },
    })
    // Another test must not see half a dump.
    this.#runPostgres('pg_dump', '--format=custom', '-f', `${dump}.${process.pid}`, database)
    renameSync(`${dump}.${process.pid}`, dump)
  }
}

/** Accepts any certificate. */
export const statusOf = (url: string, method = 'GET'): Promise<number | undefined> =>
  new Promise((resolve, reject) => {
    const { request } = url.startsWith('https:') ? https : http
    const asked = request(url, { method, rejectUnauthorized: false, agent: false }, (response) => {
      response.resume()
      resolve(response.statusCode)
    })
    asked.on('error', reject)
    asked.end()
  })

/** Replaces the usual ports in the files by free ones. */
const adapted = (text: string, port: number, nodes: readonly string[], trytond?: string): string => {
  const hosts = nodes.map((url) => new URL(url).host)
  return text
    .replace(/127\.0\.0\.1:740(\d)/g, (_, i) => hosts[Number(i)] ?? '')
    .replace('127.0.0.1:8000', (usual) => (trytond ? new URL(trytond).host : usual))
    .replace('127.0.0.1:8080', `${host}:${port}`)
}
