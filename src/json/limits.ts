import { BusError } from '../core/errors.js'

export interface JsonLimits {
  readonly jsonDepth: number
  /** Members, elements and escapes together. The time to read a text depends on these, and hardly on its size. */
  readonly jsonValues: number
}

export const tooManyValues = ({ jsonValues }: JsonLimits): BusError => {
  const advice = 'send fewer messages at a time, or raise --max-json-values'
  return new BusError('too_large', `the body has more than ${jsonValues} values and escapes: ${advice}`)
}
