// Python's token route runs the same table of cases as JavaScript's, and the views of the guide to permissions.
import { test } from 'tap'
import { fromRoot } from '../../support/paths.js'
import { requirePackage } from '../debian.js'
import { readExample } from '../docs/markdown.js'
import { runCases, startSite } from './python.js'

const permissions = `def current_user_id(user: int = None):
    return user`

test('the token route for Python', async (t) => {
  for (const name of ['python3-django', 'python3-fastapi', 'python3-httpx']) requirePackage(name)
  const { env } = await startSite(t)
  const project = t.testdir({
    'views.py': readExample('permissions/django_view.py'),
    'main.py': readExample('permissions/fastapi_route.py'),
    'members.py':
      "def find_memberships(user, ids):\n    return [('1', 'editor')] if user == '7' and '1' in ids else []",
    'permissions.py': permissions,
  })
  await runCases(t, requirePackage('python3'), 'token_route.py', {
    ...env,
    CARILLON_JWT_SECRET: env['SECRET'],
    CASES: fromRoot('test/unit/sdk/token/route-cases.json'),
    PROJECT: project,
  })
})
