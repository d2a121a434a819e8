// The status page's user search, which shows a user's connections and recent refusals, gaps and disconnects.
import type { ClientList } from '../../../shared/inspection.js'
import { drawTable, elementById, setMessage } from './dom.js'
import type { Poller } from './poller.js'
import { clientTable, describeMissing, describeTotal, eventTable } from './tables.js'

export const enableUserSearch = (poller: Poller): void => {
  const notice = elementById('user-news')
  const tables = elementById('user-tables')
  let requests = 0
  elementById('user-form').addEventListener('submit', async (event) => {
    event.preventDefault()
    requests++
    const request = requests
    setMessage(notice, 'Searching…')
    tables.replaceChildren()
    // Without a user, all clients are listed. That is the only way to find anonymous ones.
    const user = elementById<HTMLInputElement>('user').value.trim()
    const list = await poller.inspect<ClientList>('/clients', user === '' ? {} : { user })
    if (request !== requests) return
    if (typeof list === 'string') return setMessage(notice, list, 'bad')

    const summary = `${describeTotal(list)} ${describeMissing(list)}`.trim()
    setMessage(notice, summary, list.missing.length > 0 ? 'bad' : '')
    const own = list.events.filter((each) => each.user !== undefined)
    const unidentified = list.events.filter((each) => each.user === undefined)
    tables.append(
      drawTable('Connections', clientTable(list)),
      drawTable('Recent events', eventTable({ ...list, events: own })),
      drawTable(
        'Refusals of unidentified clients, which may be anybody',
        eventTable({ ...list, events: unidentified }),
      ),
    )
  })
}
