// `createTokenRoute`. The Python route runs the same cases, in test/interop/python.
import { jwtVerify } from 'jose'
import { test } from 'tap'
import { createTokenRoute, type TokenRouteOptions } from '../../../../src/sdk/token/index.js'
import { tokenRouteLimits } from '../../../../src/sdk/token/route.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { stopWallClock } from '../../../support/clock.js'
import { readText } from '../../../support/paths.js'

const secret = 's'.repeat(32)

const post = (options: Partial<TokenRouteOptions>, body: unknown): Promise<Response> => {
  const route = createTokenRoute({ secret, user: () => 'ann', ...options })
  const text = typeof body === 'string' ? body : JSON.stringify(body)
  return route(new Request('http://app/api/token', { method: 'POST', body: text }))
}

const verify = async (token: string) => (await jwtVerify(token, Buffer.from(secret))).payload

const readPermissions = async (token: string): Promise<object> => {
  const { iat: _, exp: __, ...claims } = await verify(token)
  return claims
}

for (const each of JSON.parse(readText('test/unit/sdk/token/route-cases.json'))) {
  test(each.name, async (t) => {
    let asked: unknown
    const authorize: TokenRouteOptions['authorize'] = ({ channels }) => {
      asked = channels
      return each.permitted
    }
    const responded = post({ user: () => each.user, authorize }, each.body)
    if (each.error) return void (await t.rejects(responded, { name: 'TypeError', message: each.error }))

    const response = await responded
    const { token, grants } = (await response.json()) as { token?: string; grants?: string[] }
    t.same([response.status, response.headers.get('cache-control')], [each.status ?? 200, 'no-store'])
    t.strictSame(asked, each.asked)
    t.strictSame(token && (await readPermissions(token)), each.token)
    t.strictSame(grants && (await Promise.all(grants.map(readPermissions))), each.grants)
  })
}

test('tokens are short, and dated before the application is called', async (t) => {
  const clock = stopWallClock(t)
  clock.ms += 1250 - (clock.ms % 1000)
  const iat = clock.ms / 1000
  const slowly = <Value>(value: Value): Value => {
    clock.ms += 5000
    return value
  }
  const options = { user: () => slowly({ sub: 'ann', iat: 1, exp: 9e9 }), authorize: () => slowly(['a']) }
  const { token, grants } = (await (await post(options, { channels: ['a'] })).json()) as {
    token: string
    grants: string[]
  }
  for (const each of [token, ...grants]) t.match(await verify(each), { iat, exp: iat - 0.25 + 600 })
})

test("a request is limited, and the application's failure is the route's", async (t) => {
  const { maxChannels, maxBodyBytes, maxNameLength } = tokenRouteLimits
  t.same([maxChannels, maxNameLength], [httpDefaults.maxChannelsPerConnection, httpDefaults.maxChannelBytes])
  const statusOf = async (body: unknown) => (await post({}, body)).status
  t.equal(await statusOf({ channels: Array(maxChannels).fill('a') }), 200)
  t.equal(await statusOf({ channels: Array(maxChannels + 1).fill('a') }), 400)
  t.equal(await statusOf('{}'.padEnd(maxBodyBytes)), 200)
  t.equal(await statusOf('{}'.padEnd(maxBodyBytes + 1)), 400)

  const channels = [maxNameLength, maxNameLength + 1].map((length) => 'a'.repeat(length))
  const echoed = await post({ authorize: (request) => request.channels }, { channels })
  t.match(await echoed.json(), { grants: { length: 1 } })
  await t.rejects(post({ authorize: () => Promise.reject(new Error('no database')) }, { channels }), /no database/)
  t.throws(() => createTokenRoute({ secret, user: () => 'ann', expiresIn: 0 }), /expiresIn/)
})
