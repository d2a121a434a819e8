import { readText } from '../../support/paths.js'

export type Action = 'publish' | 'poll' | 'events' | 'socket'

export interface Program {
  readonly name: string
  /** The version that was tested last. */
  readonly version: string
  /** Debian packages that it needs, as in the file `packages`; none for a package of npm. */
  readonly needs: readonly string[]
  /** Runs it in the folder `programs`. `BUILD` stands for the folder of compiled programs. */
  readonly command: readonly string[]
  readonly can: readonly Action[]
  /** What its users have to set. */
  readonly advice?: string
}

const http = ['publish', 'poll'] as const
const httpAndEvents = [...http, 'events'] as const
const all = [...httpAndEvents, 'socket'] as const

const { dependencies } = JSON.parse(readText('test/interop/client-programs/package.json'))

/** A package of npm, whose program is named as the package. */
const npm = (name: string, can: readonly Action[]): Program => ({
  name,
  version: dependencies[name],
  needs: [],
  command: [process.execPath, `${name.replace(/^.*\//, '')}.js`],
  can,
})

const python = (name: string, version: string, can: readonly Action[], advice?: string): Program => ({
  name: `Python: ${name}`,
  version,
  needs: ['python3', ...(name === 'urllib' ? [] : [`python3-${name.replace('-client', '')}`])],
  command: ['/usr/bin/python3', `with_${name.replace('-client', '')}.py`],
  can,
  ...(advice === undefined ? {} : { advice }),
})

export const programs: readonly Program[] = [
  {
    name: 'curl',
    version: '7.88',
    needs: ['curl'],
    command: ['bash', 'curl.sh'],
    can: httpAndEvents,
    advice: 'Use `-N` for SSE.',
  },
  { name: 'wget', version: '1.21', needs: ['wget'], command: ['bash', 'wget.sh'], can: httpAndEvents },
  {
    name: 'Java: java.net.http',
    version: '25',
    needs: [],
    command: ['java', '-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', '-cp', 'BUILD', 'Client'],
    can: all,
  },
  {
    name: 'Go: net/http, gorilla/websocket',
    version: '1.27, 1.5',
    needs: ['golang-github-gorilla-websocket-dev'],
    command: ['BUILD/client'],
    can: all,
  },
  python('urllib', '3.11', httpAndEvents),
  python('requests', '2.28', httpAndEvents, 'Use `iter_lines(chunk_size=1)` to disable buffering for SSE.'),
  python('httpx', '0.23', httpAndEvents, 'Raise `timeout` above the poll timeout and the heartbeat interval.'),
  python('aiohttp', '3.8', [...http, 'socket']),
  python('websockets', '10.4', ['socket']),
  python('websocket-client', '1.2', ['socket']),
  {
    name: 'Perl: HTTP::Tiny',
    version: '5.36',
    needs: ['perl'],
    command: ['perl', 'http_tiny.pl'],
    can: httpAndEvents,
    advice: 'Abort on a second `position` event: it means that the library has retried with a stale event ID.',
  },
  {
    name: 'PHP: streams (`fopen`)',
    version: '8.2',
    needs: ['php-cli'],
    command: ['php', 'php.php'],
    can: httpAndEvents,
    advice: 'Use `stream_set_chunk_size($stream, 1)` to disable buffering for SSE.',
  },
  { name: 'PHP: curl', version: '8.2', needs: ['php-cli', 'php-curl'], command: ['php', 'curl.php'], can: http },
  {
    name: 'Ruby: Net::HTTP',
    version: '3.1',
    needs: ['ruby'],
    command: ['ruby', 'net_http.rb'],
    can: httpAndEvents,
    advice: 'Set `max_retries: 0` for SSE, because the library retries with a stale event ID.',
  },
  npm('undici', http),
  npm('axios', http),
  {
    ...npm('eventsource', ['events']),
    advice: 'Keep the process alive, for example with `setInterval`. Otherwise it exits while it waits to reconnect.',
  },
  npm('event-source-polyfill', ['events']),
  npm('reconnecting-eventsource', ['events']),
  npm('@microsoft/fetch-event-source', ['events']),
  npm('ws', ['socket']),
  npm('websocket', ['socket']),
  npm('faye-websocket', ['socket']),
  npm('reconnecting-websocket', ['socket']),
]

const labels = { publish: 'publish', poll: 'poll', events: 'SSE', socket: 'WebSocket' } as const

/** The table of docs/reference/platforms.md. */
export const table = (): string =>
  [
    '| Library | Version | Tested with | Notes |',
    '| --- | --- | --- | --- |',
    ...programs.map(
      ({ name, version, can, advice = '' }) =>
        `| ${name} | ${version} | ${can.map((action) => labels[action]).join(', ')} | ${advice} |`,
    ),
  ].join('\n')
