// Tracks which insertions and deletions a set of Yjs updates contains. This is how a device finds
// out that the log has one of its pending edits, whoever has appended it.

import { firstIndex } from '../../../../protocol/core/base/containers/collections.ts'
import { encodeStateVector, visitRanges } from '../yjs.ts'

/** The Yjs clocks from `from` up to, but not including, `to`. */
interface ClockRange {
  from: number
  to: number
}

/** Each client's list is sorted, and its ranges neither overlap nor touch. */
type RangesByClient = Map<number, ClockRange[]>

export class Coverage {
  readonly #insertions: RangesByClient = new Map()
  readonly #deletions: RangesByClient = new Map()

  /** Returns undefined if the update is malformed. */
  static fromUpdate(update: Uint8Array): Coverage | undefined {
    const coverage = new Coverage()
    const isWellFormed = visitRanges(update, (kind, client, from, length) => {
      const ranges = kind === 'insertions' ? coverage.#insertions : coverage.#deletions
      addRange(ranges, client, { from, to: from + length })
    })

    return isWellFormed ? coverage : undefined
  }

  /** A Yjs state vector that covers each client's insertions up to the first gap. */
  get stateVector(): Uint8Array {
    const clocks = new Map<number, number>()
    for (const [client, [first]] of this.#insertions) {
      if (first?.from === 0) {
        clocks.set(client, first.to)
      }
    }

    return encodeStateVector(clocks)
  }

  add(other: Coverage | undefined): this {
    if (other !== undefined) {
      addAll(this.#insertions, other.#insertions)
      addAll(this.#deletions, other.#deletions)
    }

    return this
  }

  /** Returns true if this has every insertion and deletion that `other` has. */
  contains(other: Coverage): boolean {
    const hasInsertions = containsAll(this.#insertions, other.#insertions)
    return hasInsertions && containsAll(this.#deletions, other.#deletions)
  }
}

function addAll(target: RangesByClient, source: RangesByClient): void {
  for (const [client, ranges] of source) {
    for (const range of ranges) {
      addRange(target, client, range)
    }
  }
}

function addRange(target: RangesByClient, client: number, { from, to }: ClockRange): void {
  if (to <= from) {
    return
  }

  // Most clients only ever have one range. We create the array with that range in it, because V8
  // reserves room for 17 elements when something is pushed onto an empty array.
  const added = { from, to }
  const ranges = target.get(client)
  if (ranges === undefined) {
    target.set(client, [added])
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

function containsAll(container: RangesByClient, contained: RangesByClient): boolean {
  return [...contained].every(([client, ranges]) =>
    ranges.every((range) => isCovered(range, container.get(client) ?? [])),
  )
}

function isCovered({ from, to }: ClockRange, ranges: readonly ClockRange[]): boolean {
  const candidate = ranges[findFirstReaching(ranges, to)]
  return candidate !== undefined && candidate.from <= from
}

/** Returns the index of the first range that ends at this clock or later. */
function findFirstReaching(ranges: readonly ClockRange[], clock: number): number {
  return firstIndex(ranges.length, (index) => (ranges[index]?.to ?? 0) >= clock)
}
