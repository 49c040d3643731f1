// Schemas for request parameters and bodies. Each is a plain JSON Schema, as OpenAPI 3.1 expects,
// that also carries its TypeScript type. Building them adds nothing measurable to the Worker's
// startup. validation.ts checks requests against them, and tests check responses.

import { NAME_LENGTH_MAX } from '../../protocol/core/base/names.ts'
import { PRIORITIES } from '../../protocol/core/base/priority-queue.ts'
import { PEER_ID_FORM } from '../../protocol/core/identity/peer-id.ts'

declare const type: unique symbol
export interface Schema<T = unknown> {
  readonly [keyword: string]: unknown
  readonly [type]?: T
}
export type TypeOf<S> = S extends Schema<infer T> ? T : never

type Fields = Readonly<Record<string, Schema>>
type Optional<F extends Fields> = {
  [Name in keyof F]: F[Name] extends { optional: true } ? Name : never
}[keyof F]
type ObjectOf<F extends Fields> = {
  readonly [Name in Exclude<keyof F, Optional<F>>]: TypeOf<F[Name]>
} & { readonly [Name in Optional<F>]?: TypeOf<F[Name]> }

/** Describes a schema for readers of /openapi.json. */
export function described<S extends Schema>(description: string, schema: S): S {
  return { ...schema, description }
}

/**
 * An object with these fields and no others. Give the schema a title if other schemas or API users
 * need to refer to it by name.
 */
export function object<F extends Fields>(fields: F, title?: string): Schema<ObjectOf<F>> {
  const required = Object.keys(fields).filter((name) => fields[name]?.optional !== true)
  const properties = Object.fromEntries(
    Object.entries(fields).map(([name, { optional: _, ...schema }]) => [name, schema]),
  )

  return {
    ...(title && { title }),
    type: 'object',
    properties,
    required,
    additionalProperties: false,
  }
}

export function optional<T>(schema: Schema<T>): Schema<T> & { optional: true } {
  return { ...schema, optional: true }
}

export const nullable = <T>(schema: Schema<T>): Schema<T | null> => {
  const { description, ...rest } = schema
  return { anyOf: [rest, { type: 'null' }], ...(description !== undefined && { description }) }
}
export const list = <T>(
  items: Schema<T>,
  limits: { readonly minItems?: number; readonly maxItems?: number } = {},
): Schema<readonly T[]> => ({ type: 'array', items, ...limits })
export const record = <T>(values: Schema<T>): Schema<Readonly<Record<string, T>>> => ({
  type: 'object',
  additionalProperties: values,
})
export const anyOf = <S extends readonly Schema[]>(...schemas: S): Schema<TypeOf<S[number]>> => ({
  anyOf: schemas,
})
export const oneOf = <const Word extends string>(words: readonly Word[]): Schema<Word> => ({
  type: 'string',
  enum: words,
})
export const only = <const Value extends string | true | false>(value: Value): Schema<Value> => ({
  const: value,
})
/**
 * `$comment` describes what the pattern allows. It is used to complete the error message "… must
 * be".
 */
export const text = (
  limits: {
    readonly pattern?: string
    readonly maxLength?: number
    readonly $comment?: string
  } = {},
): Schema<string> => ({
  type: 'string',
  ...limits,
})
export const integer = (limits: {
  readonly minimum: number
  readonly maximum?: number
  readonly default?: number
}): Schema<number> => ({ type: 'integer', ...limits })

export const flag: Schema<boolean> = { type: 'boolean' }
export const count = integer({ minimum: 0 })
export const decimal: Schema<number> = { type: 'number', minimum: 0 }
/** A Unix timestamp or a duration, in milliseconds. */
export const ms: Schema<number> = { type: 'number', minimum: 0 }
export const base64url = text({ pattern: '^[\\w-]*$' })
/**
 * A base64url string that encodes exactly `bytes` bytes. The unused bits of the last character must
 * be zero, so that each value has only one encoding.
 */
export function base64urlOf(bytes: number): Schema<string> {
  const last = ['', '[AQgw]', '[AEIMQUYcgkosw048]'][bytes % 3]
  return text({
    pattern: `^[\\w-]{${Math.floor((bytes * 4) / 3)}}${last}$`,
    $comment: `${bytes} bytes in base64url`,
  })
}
export const networkName = text({
  pattern: '^[A-Za-z0-9][A-Za-z0-9._~:@-]*$',
  maxLength: NAME_LENGTH_MAX,
  $comment: 'a name of letters, digits and . _ ~ : @ - that begins with a letter or digit',
})
/** Allows the same names as `isRoomName`. */
export const roomName = text({
  pattern: '^(?!\\.\\.?$)[^\\p{Cc}\\p{Cs}]+$',
  maxLength: NAME_LENGTH_MAX,
  $comment: 'a name on one line',
})
export const peerId = described(
  'A PeerId: the multihash of a public key, in base32',
  text({ pattern: PEER_ID_FORM.source, $comment: 'a PeerId' }),
)
export const priority = oneOf(PRIORITIES)
export const perPriority = <T>(schema: Schema<T>) =>
  object({ critical: schema, high: schema, normal: schema, low: schema })

export const JSON_TYPE = 'application/json'
export const OCTETS = 'application/octet-stream'

export interface Body {
  readonly description: string
  /** The schema for each media type, or undefined for opaque bytes. */
  readonly content?: Readonly<Record<string, Schema | undefined>>
  readonly headers?: Readonly<Record<string, string>>
}

export const json = (description: string, schema: Schema): Body => ({
  description,
  content: { [JSON_TYPE]: schema },
})
export const bytes = (description: string, ...types: readonly string[]): Body => ({
  description,
  content: Object.fromEntries(
    (types.length === 0 ? [OCTETS] : types).map((type) => [type, undefined]),
  ),
})
