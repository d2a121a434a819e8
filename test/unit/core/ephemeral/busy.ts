// Makes a node so busy that its ephemeral messages wait for the longest tick.
import type { Input } from '../../../../src/core/step.js'
import { message, toEphemeralInput } from '../../../support/single-node.js'

/** Reports a full load at a low rate, and then raises the rate, with messages on a channel without subscribers. */
export const makeBusy = (step: (input: Input) => void): void => {
  const send = (count: number): void => {
    const messages = Array.from({ length: count }, () => message('other', 0))
    step(toEphemeralInput(messages))
  }
  step({ type: 'load', load: 0 })
  step({ type: 'load', load: 1 })
  send(20)
  step({ type: 'load', load: 1 })
  send(100)
}
