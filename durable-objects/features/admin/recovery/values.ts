// Converts stored values to JSON for a backup, and back for a restore. A value that JSON cannot
// represent becomes an object with one field, whose name is the value's type.
//
// For example, `5n` becomes `{ bigint: '5' }`. Plain objects are wrapped too, as `{ Object: … }`,
// so that they cannot be mistaken for such a value.

/** workerd has these methods, but our version of TypeScript's library does not declare them. */
type Base64Bytes = Uint8Array & { toBase64(): string }
type Base64Constructor = typeof Uint8Array & { fromBase64(text: unknown): Uint8Array<ArrayBuffer> }

const TYPED_ARRAYS = {
  Uint8Array,
  Int8Array,
  Uint16Array,
  Int16Array,
  Uint32Array,
  Int32Array,
  Float32Array,
  Float64Array,
  BigInt64Array,
  BigUint64Array,
}

function encodeBase64(bytes: Uint8Array): string {
  return (bytes as Base64Bytes).toBase64()
}

function decodeBase64(text: unknown): ArrayBuffer {
  const bytes = (Uint8Array as Base64Constructor).fromBase64(text)
  return bytes.slice().buffer
}

const mapFields = (object: object, map: (value: unknown) => unknown) =>
  Object.fromEntries(Object.entries(object).map(([name, value]) => [name, map(value)]))

/**
 * Throws a TypeError if the value has an unsupported type, so that a backup never loses a value
 * silently.
 */
export function toJsonSafe(value: unknown): unknown {
  if (value === undefined) {
    return { undefined: true }
  }

  if (typeof value === 'bigint') {
    return { bigint: `${value}` }
  }

  if (typeof value === 'number' && !Number.isFinite(value)) {
    return { number: `${value}` }
  }

  if (Object.is(value, -0)) {
    return { number: '-0' }
  }

  if (typeof value !== 'object' || value === null) {
    return value
  }

  if (Array.isArray(value)) {
    return Array.from(value, toJsonSafe)
  }

  if (value instanceof ArrayBuffer) {
    return { ArrayBuffer: encodeBase64(new Uint8Array(value)) }
  }

  if (value instanceof Map) {
    return { Map: toJsonSafe([...value]) }
  }

  if (value instanceof Set) {
    return { Set: toJsonSafe([...value]) }
  }

  if (value instanceof Date) {
    return { Date: toJsonSafe(value.getTime()) }
  }

  for (const [name, view] of Object.entries(TYPED_ARRAYS)) {
    if (value instanceof view) {
      return {
        [name]: encodeBase64(new Uint8Array(value.buffer, value.byteOffset, value.byteLength)),
      }
    }
  }

  if (Object.getPrototypeOf(value) === Object.prototype) {
    return { Object: mapFields(value, toJsonSafe) }
  }

  throw new TypeError(`a backup cannot hold ${Object.prototype.toString.call(value)}`)
}

/** Reverses `toJsonSafe`. Throws a TypeError for an unknown type. */
export function fromJsonSafe(json: unknown): unknown {
  if (typeof json !== 'object' || json === null) {
    return json
  }

  if (Array.isArray(json)) {
    return json.map(fromJsonSafe)
  }

  const [type = '', value] = Object.entries(json)[0] ?? []
  if (Object.hasOwn(TYPED_ARRAYS, type)) {
    return new TYPED_ARRAYS[type as 'Uint8Array'](decodeBase64(value))
  }

  switch (type) {
    case 'undefined':
      return undefined
    case 'bigint':
      return BigInt(value)
    case 'number':
      return Number(value)
    case 'ArrayBuffer':
      return decodeBase64(value)
    case 'Map':
      return new Map(fromJsonSafe(value) as [unknown, unknown][])
    case 'Set':
      return new Set(fromJsonSafe(value) as unknown[])
    case 'Date':
      return new Date(fromJsonSafe(value) as number)
    case 'Object':
      return mapFields(value, fromJsonSafe)
    default:
      throw new TypeError('a value has an unknown type')
  }
}
