// Translates between `World` and the inputs and effects of simulated nodes.
import type { NewMessage } from '../../../../../src/core/log/record.js'
import type { Delivery, From } from '../../../../../src/core/step.js'
import { message, textsOf } from '../../../../support/single-node.js'
import type { Page, Published, PublishRequest, Refused } from './world.js'

/** A request in the form that the core takes. */
export const toNewMessages = (tenant: string, requests: readonly PublishRequest[]): NewMessage[] =>
  requests.map(({ channel, text, key }) => {
    const keyed = key === undefined ? {} : { key, digest: JSON.stringify([channel, text]) }
    return message(channel, text, { tenant, ...keyed })
  })

export const fromOf = (text: string): From => (text === 'now' || text === 'earliest' ? text : { cursor: text })

export const pageOf = (delivery: Delivery): Page => ({
  texts: textsOf(delivery),
  ids: delivery.messages.map(({ id }) => id),
  cursor: delivery.cursor,
  gap: delivery.gap?.reason,
  oldest: delivery.gap?.oldest,
})

interface Outcomes {
  readonly outcomes: ReadonlyMap<object, import('../../../../../src/core/step.js').Outcome>
}

export const publishedOf = ({ outcomes }: Outcomes, publisher: object): Published => {
  const outcome = outcomes.get(publisher)
  if (!outcome) throw new Error('a publish without an outcome')
  return outcome
}

export const refused = (code: string | undefined): Refused => ({ code: code ?? 'no response' })
