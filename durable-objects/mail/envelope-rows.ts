// Remembers which row each envelope is in, which rows are empty, and which has the newest counts. Read once when the object starts.

import type { EnvelopeHead } from '../../protocol/mail/mailbox/types.ts'

interface Row {
  readonly place: number
  envelopes: number
}

/** The change of a row when envelopes are deleted. */
export interface Touched {
  readonly place: number
  readonly seqs: ReadonlySet<number>
  /** The row is empty now. */
  readonly emptied: boolean
}

/** The row of the newest counts, and how often counts were written. */
interface Counted {
  readonly place: number
  readonly number: number
}

export class EnvelopeRows {
  readonly #of = new Map<number, Row>()
  readonly #empty: number[] = []
  #above = 0
  #counted: Counted = { place: 0, number: 0 }

  /** Adds a row from the disk. */
  found(place: number, number: number, heads: readonly EnvelopeHead[]): void {
    this.#above = Math.max(this.#above, place)
    if (number > this.#counted.number) this.#counted = { place, number }
    if (heads.length === 0) this.#empty.push(place)
    else this.filled(place, heads)
  }

  placeOf(seq: number): number | undefined {
    return this.#of.get(seq)?.place
  }

  /** Returns rows for new batches, empty ones first. */
  places(count: number): readonly number[] {
    const empty = this.#empty.slice(0, count)
    const fresh = Array.from({ length: count - empty.length }, (_, at) => this.#above + 1 + at)
    return [...empty, ...fresh]
  }

  used(places: readonly number[]): void {
    this.#empty.splice(0, places.length)
    for (const place of places) this.#above = Math.max(this.#above, place)
  }

  filled(place: number, heads: readonly EnvelopeHead[]): void {
    const row = { place, envelopes: heads.length }
    for (const { seq } of heads) this.#of.set(seq, row)
  }

  /** Ignores unknown envelopes. */
  touchedBy(heads: readonly EnvelopeHead[]): readonly Touched[] {
    const touched = new Map<Row, Set<number>>()
    for (const { seq } of heads) {
      const row = this.#of.get(seq)
      if (row === undefined) continue
      const seqs = touched.get(row)
      if (seqs === undefined) touched.set(row, new Set([seq]))
      else seqs.add(seq)
    }
    return [...touched].map(([{ place, envelopes }, seqs]) => ({
      place,
      seqs,
      emptied: seqs.size === envelopes,
    }))
  }

  deleted(touched: readonly Touched[]): void {
    for (const { seqs } of touched) {
      for (const seq of seqs) {
        const row = this.#of.get(seq)
        if (row !== undefined) row.envelopes--
        this.#of.delete(seq)
      }
    }
  }

  emptied(place: number): void {
    this.#empty.push(place)
  }

  get counted(): Counted {
    return this.#counted
  }

  countedIn(place: number): void {
    this.#counted = { place, number: this.#counted.number + 1 }
  }
}
