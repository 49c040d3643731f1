// Estimates how much memory a Yjs update takes once it is applied, without actually applying the
// update. An update's length is a poor guide: ten bytes that create an empty map become 600 bytes
// of objects. Objects share the 128 MB of their isolate, so one heavy document would cause the
// other objects in the isolate to be reset. The weights below are upper bounds from measuring V8's
// heap (test/features/compat/y-websocket/memory.test.ts).

import { parseUpdateMetaV2, UpdateDecoderV1 } from 'yjs'

const WEIGHT = {
  /** Text exists as a string, and in several buffers while it is received, stored and sent. */
  byte: 5,
  /** A struct is Yjs's unit of content: one insertion, or one piece of it after a split. */
  struct: 300,
  type: 500,
  subdocument: 3_000,
  /** A number or string within a value. */
  scalar: 60,
  /** A key of an object. V8 creates a separate hidden class for an object with an unusual key. */
  key: 120,
  /** An object, array or byte array within a value. */
  container: 220,
} as const

/** The kinds of content, in the low five bits of a struct's first byte. */
const CONTENT = { json: 2, binary: 3, type: 7, subdocument: 9 } as const
const CONTENT_MASK = 0b1_1111
/** The type tags in lib0's value encoding. Values with any other tag are scalars. */
const TAG = { object: 118, array: 117, bytes: 116 } as const

/** Returns the estimate in bytes, or undefined if the update is malformed. */
export function estimateWeight(update: Uint8Array): number | undefined {
  // Deleting a range can split a struct at both of its ends.
  return weigh(update, 2 * WEIGHT.struct)
}

/** Like `estimateWeight`, for a whole document, whose deletions split no existing structs. */
export function estimateSnapshotWeight(snapshot: Uint8Array): number | undefined {
  return weigh(snapshot, WEIGHT.scalar)
}

function weigh(update: Uint8Array, deletedRangeWeight: number): number | undefined {
  // Our updates are in the V1 format, but only the V2 function takes a decoder class as an
  // argument. Yjs constructs the decoder itself, so we pass it a subclass that hands us the
  // instance.
  const instances: Weigher[] = []
  try {
    parseUpdateMetaV2(
      update,
      class extends Weigher {
        constructor(decoder: Weigher['restDecoder']) {
          super(decoder)
          instances.push(this)
        }
      },
    )

    const [weigher] = instances as [Weigher]
    const deletionsWeight = weigher.countDeletedRanges() * deletedRangeWeight
    return update.length * WEIGHT.byte + weigher.weight + deletionsWeight
  } catch {
    // Yjs has no error class for malformed input, and throws whatever its decoder runs into.
    return undefined
  }
}

/**
 * A decoder that sums the weight of everything that Yjs reads from it, and skips values instead of
 * building them.
 */
class Weigher extends UpdateDecoderV1 {
  weight = 0
  /** The kind of content of the struct that is being read. */
  #contentKind = 0

  override readClient(): number {
    this.weight += WEIGHT.struct
    return super.readClient()
  }

  override readInfo(): number {
    const info = super.readInfo()
    this.#contentKind = info & CONTENT_MASK
    this.weight += WEIGHT.struct

    if (this.#contentKind === CONTENT.binary) {
      this.weight += WEIGHT.container
    }

    if (this.#contentKind === CONTENT.type) {
      this.weight += WEIGHT.type
    }

    if (this.#contentKind === CONTENT.subdocument) {
      this.weight += WEIGHT.subdocument
    }

    return info
  }

  /**
   * A result of true means that the name of a root type follows. Applying the update may then
   * create that type.
   */
  override readParentInfo(): boolean {
    const isRoot = super.readParentInfo()
    if (isRoot) {
      this.weight += WEIGHT.type
    }

    return isRoot
  }

  override readString(): string {
    if (this.#contentKind !== CONTENT.json) {
      return super.readString()
    }

    // Yjs passes this string to `JSON.parse`, so we weigh it and return a cheap substitute.
    this.readJSON()
    return 'null'
  }

  /** Estimates the values in JSON text from its punctuation, without parsing it. */
  override readJSON(): null {
    this.weight += WEIGHT.scalar

    for (const [mark] of super.readString().matchAll(/[[{,:]/g)) {
      this.weight += mark === '[' || mark === '{' ? WEIGHT.container : WEIGHT.scalar
    }

    return null
  }

  /**
   * Skips one value in lib0's binary encoding, and weighs everything inside it. The substitute is
   * an object, because Yjs reads the options of a subdocument from such a value.
   */
  override readAny(): object {
    const { restDecoder } = this
    const tag = restDecoder.arr[restDecoder.pos]
    const isContainer = tag === TAG.object || tag === TAG.array
    this.weight += isContainer || tag === TAG.bytes ? WEIGHT.container : WEIGHT.scalar

    if (!isContainer) {
      super.readAny()
    } else {
      restDecoder.pos++
      for (let remaining = this.readLen(); remaining > 0; remaining--) {
        if (tag === TAG.object) {
          const key = this.readKey()
          this.weight += WEIGHT.key + key.length
        }

        this.readAny()
      }
    }

    return {}
  }

  /** Reads the delete set, which follows the structs. */
  countDeletedRanges(): number {
    let ranges = 0
    for (let clients = this.readLen(); clients > 0; clients--) {
      // This skips the client's id, which is encoded like a length. `readClient` would add weight.
      this.readLen()
      for (let remaining = this.readLen(); remaining > 0; remaining--) {
        this.readDsClock()
        this.readDsLen()
        ranges++
      }
    }

    return ranges
  }
}
