// The constants of CBOR (RFC 8949) that the encoder and the decoder share.
//
// Each item begins with a *head*: three bits of major type and five bits of additional information.
// Those five bits hold either a small count, or the width of the count that follows. Depending on
// the type, the count is a number's value, a length, or the number of a tag.

/**
 * Maximum nesting depth of arrays and objects. It is enough for any real document, and far too
 * shallow to overflow the stack.
 */
export const DEPTH_MAX = 200

// The major types.
export const INTEGER = 0
export const NEGATIVE = 1
export const BYTES = 2
export const TEXT = 3
export const ARRAY = 4
export const OBJECT = 5
export const TAG = 6
export const SIMPLE_OR_FLOAT = 7

// A count below this limit is part of the head. Larger ones follow it in 16 or 64 bits. CBOR also
// has widths of 8 and 32 bits, which we neither write nor accept.
export const INLINE_COUNT_LIMIT = 24
export const COUNT_16_BITS = 25
export const COUNT_64_BITS = 27

/** The simple values of major type 7, which are numbered from `FIRST_SIMPLE`. */
export const SIMPLE_VALUES = [false, true, null, undefined]
export const FIRST_SIMPLE = 20
/** The head of a floating-point number. */
export const FLOAT64 = 0xfb

// The tags.
export const DATE_TAG = 1
export const BIGINT_TAG = 2
export const NEGATIVE_BIGINT_TAG = 3
export const SET_TAG = 258
export const MAP_TAG = 259

/**
 * The tags of little-endian typed arrays (RFC 8746). A Uint8Array is encoded as an untagged byte
 * string, which leaves its tag (64) free for ArrayBuffer.
 */
export const BINARY_TAGS = [
  { tag: 64, type: ArrayBuffer },
  { tag: 68, type: Uint8ClampedArray },
  { tag: 69, type: Uint16Array },
  { tag: 70, type: Uint32Array },
  { tag: 71, type: BigUint64Array },
  { tag: 72, type: Int8Array },
  { tag: 77, type: Int16Array },
  { tag: 78, type: Int32Array },
  { tag: 79, type: BigInt64Array },
  { tag: 85, type: Float32Array },
  { tag: 86, type: Float64Array },
] as const

/** Strings up to this length are faster to read and write one character at a time. */
export const SHORT_TEXT_LENGTH_MAX = 15
