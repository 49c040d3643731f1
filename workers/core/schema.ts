// The valibot schemas that several routes share, and the descriptions of bodies. A schema's message
// follows the name of the value, as in "room must be a name on one line".

import * as v from 'valibot'
import { NAME_LENGTH_MAX, PASSWORD_TAG_PATTERN } from '../../protocol/core/base/names.ts'
import { PEER_ID_FORM, type PeerId } from '../../protocol/core/identity/peer-id.ts'

export type Schemas = Readonly<Record<string, v.GenericSchema>>

/** Short for a pipe with `v.description()`, which readers of /openapi.json see. */
export const described = <Schema extends v.GenericSchema>(text: string, schema: Schema) =>
  v.pipe(schema, v.description<v.InferOutput<Schema>, string>(text))

/** An object with a `v.title()`, under which /openapi.json lists it. */
export const titled = <Entries extends Schemas>(
  title: string,
  entries: Entries,
): v.ObjectSchema<Entries, undefined> => v.pipe(v.object(entries), v.title(title))

export function integer(min: number, max = Number.MAX_SAFE_INTEGER): v.GenericSchema<number> {
  const rule = `must be a whole number from ${min} to ${max}`
  return v.pipe(v.number(rule), v.integer(rule), v.minValue(min, rule), v.maxValue(max, rule))
}

export const count = integer(0)

const DECIMAL_RULE = `must be a number from 0 to ${Number.MAX_SAFE_INTEGER}`
export const decimal: v.GenericSchema<number> = v.pipe(
  v.number(DECIMAL_RULE),
  v.minValue(0, DECIMAL_RULE),
  v.maxValue(Number.MAX_SAFE_INTEGER, DECIMAL_RULE),
)

/** A Unix timestamp or a duration, in milliseconds. */
export const ms = decimal
export const base64url = v.pipe(v.string(), v.regex(/^[\w-]*$/))

/**
 * A base64url string that encodes exactly `bytes` bytes. The unused bits of the last character must
 * be zero, so that each value has only one encoding.
 */
export function base64urlBytes(bytes: number): v.GenericSchema<string> {
  const fullCharacters = Math.floor((bytes * 4) / 3)
  // One or two leftover bytes end in a character of which only two or four bits are used.
  const lastCharacter = ['', '[AQgw]', '[AEIMQUYcgkosw048]'][bytes % 3]
  const form = new RegExp(`^[\\w-]{${fullCharacters}}${lastCharacter}$`)

  return v.pipe(v.string(), v.regex(form, `must be ${bytes} bytes in base64url`))
}

export const name = (form: RegExp, rule: string): v.GenericSchema<string> =>
  v.pipe(v.string(), v.maxLength(NAME_LENGTH_MAX), v.regex(form, `must be a name ${rule}`))

export const networkName = name(
  /^[A-Za-z0-9][A-Za-z0-9._~:@-]*$/,
  'of letters, digits and . _ ~ : @ - that begins with a letter or digit',
)
/** The query parameter `network`. */
export const network = v.optional(networkName)

/** Allows the same names as `isRoomName`. */
export const ROOM_NAME_FORM = /^(?!\.\.?$)[^\p{Cc}\p{Cs}]+$/u
export const roomName = name(ROOM_NAME_FORM, 'on one line')

export const passwordTag = described(
  'Derived from the password, if the room has one',
  v.optional(v.pipe(v.string(), v.regex(new RegExp(PASSWORD_TAG_PATTERN)))),
)

export const peerId: v.GenericSchema<string, PeerId> = v.pipe(
  v.string(),
  v.regex(PEER_ID_FORM, 'must be a PeerId'),
  v.description('A PeerId: the multihash of a public key, in base32'),
  v.transform((text) => text as PeerId),
)

export const countByPriority = v.object({ critical: count, high: count, normal: count, low: count })

const notArray = v.custom<unknown>((value) => !Array.isArray(value), 'must be an object')

/** For request bodies. `v.strictObject` alone would take `[]` for an object without fields. */
export function strictObject<Entries extends Schemas>(
  entries: Entries,
): v.GenericSchema<unknown, v.InferOutput<v.StrictObjectSchema<Entries, undefined>>> {
  const object = v.strictObject(entries, ({ expected }) => describeObjectRule(expected, entries))

  return v.pipe(notArray, object as v.GenericSchema<unknown, v.InferOutput<typeof object>>)
}

/** `expected` is what valibot has missed: an object, one of its fields, or no further field. */
export function describeObjectRule(expected: string | null, entries?: Schemas): string {
  if (expected === 'never') {
    return `may only have the fields ${entries ? Object.keys(entries).join(', ') : 'of its schema'}`
  }

  return expected === 'Object' ? 'must be an object' : `must have the field ${expected}`
}

export const JSON_TYPE = 'application/json'
export const OCTETS = 'application/octet-stream'

export interface Body {
  readonly description: string
  /** The schema for each media type, or undefined for opaque bytes. */
  readonly content?: Readonly<Record<string, v.GenericSchema | undefined>>
  readonly headers?: Readonly<Record<string, string>>
}

export interface JsonBody<Schema extends v.GenericSchema> extends Body {
  readonly content: { readonly [JSON_TYPE]: Schema }
}

export function json<S extends v.GenericSchema>(description: string, schema: S): JsonBody<S> {
  return { description, content: { [JSON_TYPE]: schema } }
}

/** A body that has no schema. Its media type is `OCTETS` unless others are given. */
export function bytes(description: string, ...types: readonly string[]): Body {
  const mediaTypes = types.length === 0 ? [OCTETS] : types
  const content = Object.fromEntries(mediaTypes.map((mediaType) => [mediaType, undefined]))

  return { description, content }
}
