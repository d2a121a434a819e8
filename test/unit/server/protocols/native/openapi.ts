// The OpenAPI document, and a validator for its schemas.
import { Ajv2020 } from 'ajv/dist/2020.js'
import { parse } from 'yaml'
import { readText } from '../../../../support/paths.js'

export interface Part {
  readonly [name: string]: Part | undefined
}

export const text = readText('docs/openapi.yaml')
const document: Part = parse(text)

/** Returns a part of the document. It follows a reference to a shared response. */
export const at = (...path: readonly string[]): Part | undefined =>
  path.reduce<Part | undefined>((part, name) => {
    const next = part?.[name]
    const ref = String(next?.['$ref'])
    return ref.startsWith('#/components/responses/') ? at(...ref.split('/').slice(1)) : next
  }, document)

export const keysAt = (...path: readonly string[]): string[] => Object.keys(at(...path) ?? {})

export const ajv = new Ajv2020({ strict: true, strictRequired: false, allowUnionTypes: true })
ajv.addVocabulary(Object.keys(document)).addSchema(document, 'openapi')
