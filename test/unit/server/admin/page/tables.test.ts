import { test } from 'tap'
import { topTable } from '../../../../../src/server/admin/page/tables.js'

test('clients without a user have a labelled row', (t) => {
  const users = ['ann', ''].map((name) => ({ tenant: 'main', name, rate: 0, messages: 0, bytes: 0, subscribers: 1 }))
  const names = topTable({ users, channels: [], tenants: [] }, 'users').rows.map(([name]) => name)
  t.strictSame(names, ['ann', '(anonymous)'])
  t.end()
})
