// A new peer of a network's agreement does not download the whole log of decisions. It gets a
// *checkpoint*, which has only the newest decision for each key, certified by the edge. This index
// lists those decisions for stored-log.ts, and caches their certificates.

import { CHECKPOINT_PAGE_DECISIONS } from '../../protocol/agreement/limits.ts'

/** Points to the newest decision for a key. `signed` is the edge's certificate, once it is made. */
interface NewestDecision {
  readonly number: number
  readonly signed?: Uint8Array
}

export interface CheckpointPage {
  /** The encoded certificates, in the order of their decisions. */
  readonly messages: readonly Uint8Array[]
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

  /** Records a decision in place of the previous one for the same key. */
  replace(previousNumber: number, number: number): void {
    this.#kv.delete(rowKey(previousNumber))
    this.#kv.put(rowKey(number), { number })
  }

  /**
   * Resolves to the first page of the recorded decisions from `first` to `last`. `certify` is
   * called for a decision only when a peer first asks for it.
   */
  async readPage(
    first: number,
    last: number,
    certify: (number: number) => Promise<Uint8Array>,
  ): Promise<CheckpointPage> {
    const range = { start: rowKey(first), end: rowKey(last + 1), limit: CHECKPOINT_PAGE_DECISIONS }
    const decisions = [...this.#kv.list<NewestDecision>(range)].map(([, decision]) => decision)
    const messages: Uint8Array[] = []

    for (const { number, signed } of decisions) {
      const certificate = signed ?? (await certify(number))
      if (signed === undefined) {
        this.#kv.put(rowKey(number), { number, signed: certificate })
      }

      messages.push(certificate)
    }

    return { messages, isComplete: decisions.at(-1)?.number === last }
  }
}
