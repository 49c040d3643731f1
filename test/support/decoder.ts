// Describes the decoders that are fuzzed, and checks what must be true of each of them for any
// input. test/fuzz/README.md has an overview.

import { isDeepStrictEqual } from 'node:util'
import { WireError } from '../../protocol/core/base/formats/bytes.ts'
import { type Codec, decode, encode } from '../../protocol/core/base/formats/codec.ts'

/**
 * Returns the decoded value. It rejects an input by returning undefined or by throwing a WireError.
 * Any other error is a bug.
 */
export type Decoder = (bytes: Uint8Array) => unknown

/** A feature's decoders, by source file and name. The names are unique within the feature. */
export type Decoders = Readonly<Record<string, Readonly<Record<string, Decoder>>>>

const MARGIN = 70_000 // more than any 16-bit length could reach
const surroundings = new Uint8Array(3 * MARGIN).fill(0xff)

async function tryDecode(decoder: Decoder, bytes: Uint8Array): Promise<unknown> {
  try {
    return await decoder(bytes)
  } catch (error) {
    if (error instanceof WireError) {
      return undefined
    }

    throw error
  }
}

/**
 * Resolves to the decoded value, or to undefined if the input is rejected. It fails if the decoder
 * throws an unexpected error, modifies its input, or gives another result when the input is a view
 * into a larger buffer. Calls must not overlap.
 */
export async function checkDecoder(decoder: Decoder, input: Uint8Array): Promise<unknown> {
  const alone = new Uint8Array(input)
  const view = surroundings.subarray(MARGIN, MARGIN + input.length)
  view.set(input)

  try {
    const value = await tryDecode(decoder, alone)
    if (!isDeepStrictEqual(value, await tryDecode(decoder, view))) {
      throw new Error('the result depends on bytes outside the input')
    }

    if (Buffer.compare(alone, input) !== 0) {
      throw new Error('the decoder modified its input')
    }

    return value
  } finally {
    view.fill(0xff)
  }
}

/** Also checks that an accepted value can be encoded again, and then decodes to the same value. */
export function roundTrip<Value>(
  read: (bytes: Uint8Array) => Value | undefined,
  write: (value: Value) => Uint8Array,
): Decoder {
  return (bytes) => {
    const value = read(bytes)
    if (value === undefined) {
      return undefined
    }

    try {
      if (isDeepStrictEqual(read(write(value)), value)) {
        return value
      }
    } catch (cause) {
      throw new Error('an accepted value cannot be encoded and decoded again', { cause })
    }

    throw new Error('an accepted value changes when it is encoded and decoded again')
  }
}

export const ofCodec =
  <Value>(codec: Codec<Value>): Decoder =>
  (bytes) => {
    const value = decode(codec, bytes)
    encode(codec, value)
    return value
  }

const textDecoder = new TextDecoder()

export const ofText =
  (read: (text: string) => unknown): Decoder =>
  (bytes) =>
    read(textDecoder.decode(bytes))

/** Feeds a parser of JSON values. */
export const ofJson = (read: (value: unknown) => unknown): Decoder =>
  ofText((text) => {
    let value: unknown
    try {
      value = JSON.parse(text)
    } catch {
      return undefined
    }

    return read(value)
  })

/** Feeds a parser of streams. The first byte sets the size of the chunks. */
export function chunksOf(bytes: Uint8Array): Uint8Array[] {
  const size = 1 + (bytes[0] ?? 0)
  const count = Math.ceil((bytes.length - 1) / size)
  return Array.from({ length: count }, (_, index) =>
    bytes.subarray(1 + index * size, 1 + (index + 1) * size),
  )
}

/** Treats a decoder's documented error as a rejection of the input. */
export function rejectingWith(isRejection: (error: Error) => boolean, decoder: Decoder): Decoder {
  return async (bytes) => {
    try {
      return await decoder(bytes)
    } catch (error) {
      if (error instanceof Error && isRejection(error)) {
        return undefined
      }

      throw error
    }
  }
}

/** Treats an empty list as a rejection of the input. */
export const unlessEmpty = <Item>(items: readonly Item[]) => (items.length > 0 ? items : undefined)
