// Schemas for request parameters and bodies. Each is a plain JSON Schema, as OpenAPI 3.1 expects,
// that also carries its TypeScript type. Building them adds nothing measurable to the Worker's
// startup. ../routing/validation.ts checks requests against them, and tests check responses.

import { PRIORITIES } from '../../protocol/core/base/containers/priority-queue.ts'
import { NAME_LENGTH_MAX } from '../../protocol/core/base/names.ts'
import { PEER_ID_FORM, type PeerId } from '../../protocol/core/identity/peer-id.ts'

/** The key of a property that never exists at run time, and only carries a schema's type. */
declare const type: unique symbol

export interface Schema<T = unknown> {
  readonly [keyword: string]: unknown
  readonly [type]?: T
}
export type TypeOf<S> = S extends Schema<infer T> ? T : never

type Fields = Readonly<Record<string, Schema>>
type OptionalNames<F extends Fields> = {
  [Name in keyof F]: F[Name] extends { optional: true } ? Name : never
}[keyof F]
type ObjectOf<F extends Fields> = {
  readonly [Name in Exclude<keyof F, OptionalNames<F>>]: TypeOf<F[Name]>
} & { readonly [Name in OptionalNames<F>]?: TypeOf<F[Name]> }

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

export function nullable<T>(schema: Schema<T>): Schema<T | null> {
  const { description, ...rest } = schema
  const anyOf = [rest, { type: 'null' }]

  return description === undefined ? { anyOf } : { anyOf, description }
}

export function list<T>(
  items: Schema<T>,
  limits: { readonly minItems?: number; readonly maxItems?: number } = {},
): Schema<readonly T[]> {
  return { type: 'array', items, ...limits }
}

/** An object with any keys, all of whose values match one schema. */
export function record<T>(values: Schema<T>): Schema<Readonly<Record<string, T>>> {
  return { type: 'object', additionalProperties: values }
}

export function anyOf<S extends readonly Schema[]>(...schemas: S): Schema<TypeOf<S[number]>> {
  return { anyOf: schemas }
}

export function oneOf<const Word extends string>(words: readonly Word[]): Schema<Word> {
  return { type: 'string', enum: words }
}

/** Allows only this one value. */
export function only<const Value extends string | true | false>(value: Value): Schema<Value> {
  return { const: value }
}

interface TextLimits {
  readonly pattern?: string
  readonly maxLength?: number
  /** Describes what the pattern allows. It completes the error message "… must be". */
  readonly $comment?: string
}

export function text(limits: TextLimits = {}): Schema<string> {
  return { type: 'string', ...limits }
}

interface IntegerLimits {
  readonly minimum: number
  readonly maximum?: number
  readonly default?: number
}

export function integer(limits: IntegerLimits): Schema<number> {
  return { type: 'integer', ...limits }
}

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
export function base64urlBytes(bytes: number): Schema<string> {
  const fullCharacters = Math.floor((bytes * 4) / 3)
  // One or two leftover bytes end in a character of which only two or four bits are used.
  const lastCharacter = ['', '[AQgw]', '[AEIMQUYcgkosw048]'][bytes % 3]

  return text({
    pattern: `^[\\w-]{${fullCharacters}}${lastCharacter}$`,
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
/** The same schema for request bodies, where a value that matches it is known to be a `PeerId`. */
export const checkedPeerId = peerId as Schema<PeerId>

export const priority = oneOf(PRIORITIES)

export function perPriority<T>(schema: Schema<T>) {
  return object({ critical: schema, high: schema, normal: schema, low: schema })
}

export const JSON_TYPE = 'application/json'
export const OCTETS = 'application/octet-stream'

export interface Body {
  readonly description: string
  /** The schema for each media type, or undefined for opaque bytes. */
  readonly content?: Readonly<Record<string, Schema | undefined>>
  readonly headers?: Readonly<Record<string, string>>
}

export function json(description: string, schema: Schema): Body {
  return { description, content: { [JSON_TYPE]: schema } }
}

/** A body that has no schema. Its media type is `OCTETS` unless others are given. */
export function bytes(description: string, ...types: readonly string[]): Body {
  const mediaTypes = types.length === 0 ? [OCTETS] : types
  const content = Object.fromEntries(mediaTypes.map((mediaType) => [mediaType, undefined]))

  return { description, content }
}
