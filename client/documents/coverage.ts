// Tracks which insertions and deletions a set of Yjs updates contains. This is how a device finds
// out that the log has one of its pending edits, whoever has appended it.
//
// Yjs names each piece of content by the id of the client that inserted it, and by a *clock*, which
// counts that client's insertions. A set of updates is therefore a set of clock ranges.

import * as Y from 'yjs'
import { firstIndex } from '../../protocol/core/base/binary-search.ts'
import { decodeUpdate } from './updates.ts'

/** The Yjs clocks from `from` up to, but not including, `to`. */
interface ClockRange {
  from: number
  to: number
}

/** A client's insertions are stored under its id, and its deletions under a negative key. */
const deletionsKey = (client: number) => -client - 1

export class Coverage {
  /** Each list is sorted, and its ranges neither overlap nor touch. */
  readonly #ranges = new Map<number, ClockRange[]>()

  /** Returns undefined if the update is malformed. */
  static fromUpdate(update: Uint8Array): Coverage | undefined {
    const decoded = decodeUpdate(update)
    if (decoded === undefined) {
      return undefined
    }

    const coverage = new Coverage()
    for (const struct of decoded.structs) {
      if (!(struct instanceof Y.Skip)) {
        coverage.#add(struct.id.client, struct.id.clock, struct.length)
      }
    }

    for (const [client, deletions] of decoded.ds.clients) {
      for (const { clock, len } of deletions) {
        coverage.#add(deletionsKey(client), clock, len)
      }
    }

    return coverage
  }

  /** A Yjs state vector that covers each client's insertions up to the first gap. */
  get stateVector(): Uint8Array {
    const clocks = new Map<number, number>()
    for (const [key, [first]] of this.#ranges) {
      const isInsertion = key >= 0
      if (isInsertion && first?.from === 0) {
        clocks.set(key, first.to)
      }
    }

    return Y.encodeStateVector(clocks)
  }

  add(other: Coverage | undefined): this {
    if (other === undefined) {
      return this
    }

    for (const [key, ranges] of other.#ranges) {
      for (const { from, to } of ranges) {
        this.#add(key, from, to - from)
      }
    }

    return this
  }

  /** Returns true if this has every insertion and deletion that `other` has. */
  contains(other: Coverage): boolean {
    return [...other.#ranges].every(([key, ranges]) => {
      const ownRanges = this.#ranges.get(key) ?? []
      return ranges.every((range) => isCovered(range, ownRanges))
    })
  }

  #add(key: number, from: number, length: number): void {
    if (length <= 0) {
      return
    }

    // Most clients only ever have one range. We create the array with that range in it, because V8
    // reserves room for 17 elements when something is pushed onto an empty array.
    const added = { from, to: from + length }
    const ranges = this.#ranges.get(key)
    if (ranges === undefined) {
      this.#ranges.set(key, [added])
      return
    }

    // The new range absorbs all those that it overlaps or touches.
    const start = findFirstReaching(ranges, from)
    let end = start
    let next = ranges[end]

    while (next !== undefined && next.from <= added.to) {
      added.from = Math.min(added.from, next.from)
      added.to = Math.max(added.to, next.to)
      end++
      next = ranges[end]
    }

    ranges.splice(start, end - start, added)
  }
}

function isCovered({ from, to }: ClockRange, ranges: readonly ClockRange[]): boolean {
  const candidate = ranges[findFirstReaching(ranges, to)]
  return candidate !== undefined && candidate.from <= from
}

/** Returns the index of the first range that ends at this clock or later. */
function findFirstReaching(ranges: readonly ClockRange[], clock: number): number {
  return firstIndex(ranges.length, (index) => (ranges[index]?.to ?? 0) >= clock)
}
