// A new peer of a network's agreement does not download the whole log of decisions. It gets a
// *checkpoint*, which has only the newest decision for each key, certified by the edge. This index
// lists those decisions, and caches their certificates. Its owner runs one task at a time, so calls
// never overlap.

import { CHECKPOINT_PAGE_DECISIONS } from '../../../protocol/features/agreement/limits.ts'

/** Points to the newest decision for some key of the agreement. */
interface Row {
  readonly number: number
  /** The edge's certificate, once it has been made. */
  readonly signed?: Uint8Array
}

export interface CheckpointPage {
  /** The encoded certificates, in the order of their decisions. */
  readonly certificates: readonly Uint8Array[]
  /** True if this page reaches the end of the checkpoint. */
  readonly isComplete: boolean
}

/** The number is padded, so that the rows are listed in the order of their decisions. */
const rowKey = (number: number) => `newest/${String(number).padStart(10, '0')}`

export class CheckpointIndex {
  readonly #kv: SyncKvStorage

  constructor(kv: SyncKvStorage) {
    this.#kv = kv
  }

  /**
   * Lists a decision. `replacedNumber` is the earlier decision for the same key, if there is one.
   */
  add(decisionNumber: number, replacedNumber: number | undefined): void {
    if (replacedNumber !== undefined) {
      this.#kv.delete(rowKey(replacedNumber))
    }

    this.#kv.put(rowKey(decisionNumber), { number: decisionNumber })
  }

  /**
   * Resolves to the first page of the listed decisions from `first` to `last`. Decision `last` must
   * be listed, so that a page can end with it. `certify` is called for a decision only when a peer
   * first asks for it.
   */
  async readPage(
    first: number,
    last: number,
    certify: (number: number) => Promise<Uint8Array>,
  ): Promise<CheckpointPage> {
    const range = { start: rowKey(first), end: rowKey(last + 1), limit: CHECKPOINT_PAGE_DECISIONS }
    const decisions = [...this.#kv.list<Row>(range)].map(([, decision]) => decision)
    const certificates: Uint8Array[] = []

    for (const { number, signed: cached } of decisions) {
      const certificate = cached ?? (await certify(number))
      if (cached === undefined) {
        this.#kv.put(rowKey(number), { number, signed: certificate })
      }

      certificates.push(certificate)
    }

    return { certificates, isComplete: decisions.at(-1)?.number === last }
  }
}
