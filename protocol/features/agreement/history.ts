// The decisions that the edge and every peer keep of an agreement, and how they pass them on.
//
// The *state* consists of the decisions that are still in force. The ledger says which earlier
// decision each new one replaces. A replaced decision is kept only while it is recent, so that a
// peer that was offline for a moment misses nothing. A peer that is further behind gets a
// *snapshot*: the part of the state that is newer than its own (see snapshots.ts).
//
// Each certificate has the digest of the state after its decision. The last certificate of a
// snapshot therefore shows whether the sender has added, left out or exchanged anything.

import { StateTree } from './crypto/state-tree.ts'
import { KEY_AND_SIGNATURE_BYTES } from './crypto/wire.ts'
import type { Ledger } from './ledger.ts'
import { PAGE_BYTES, RECENT_DECISIONS } from './limits.ts'
import type { Certificate, SignedProposal, SnapshotPage, SyncRequest } from './types.ts'

export interface HistorySummary {
  /** The total size of the decisions that are kept. */
  readonly bytes: number
  /** The numbers of the replaced decisions that are kept because they are recent. */
  readonly replaced: readonly number[]
}

export const EMPTY_HISTORY: HistorySummary = { bytes: 0, replaced: [] }

/** Where the certificates are kept. */
export interface DecisionRows {
  summary: HistorySummary
  get(number: number): Certificate | undefined
  add(certificate: Certificate): void
  delete(number: number): void
  /** Lists the decisions from this number on, in order. */
  listFrom(number: number): Iterable<Certificate>
}

class RowsInMemory implements DecisionRows {
  summary = EMPTY_HISTORY
  readonly #certificates = new Map<number, Certificate>()

  get(number: number): Certificate | undefined {
    return this.#certificates.get(number)
  }

  add(certificate: Certificate): void {
    this.#certificates.set(certificate.number, certificate)
  }

  delete(number: number): void {
    this.#certificates.delete(number)
  }

  listFrom(first: number): Certificate[] {
    return [...this.#certificates.values()].filter(({ number }) => number >= first)
  }
}

export function certificateBytes({ proposal, votes }: Certificate): number {
  return proposal.bytes.length + votes.length * KEY_AND_SIGNATURE_BYTES
}

export const HISTORY_LIMITS = { recentDecisions: RECENT_DECISIONS, pageBytes: PAGE_BYTES }
export type HistoryLimits = Readonly<typeof HISTORY_LIMITS>

export class History {
  readonly limits: HistoryLimits
  readonly ledger: Ledger
  readonly #rows: DecisionRows
  /** Built when it is first needed. The edge needs it only to check a snapshot. */
  #tree: StateTree | undefined

  constructor(ledger: Ledger, limits = HISTORY_LIMITS, rows: DecisionRows = new RowsInMemory()) {
    this.limits = limits
    this.ledger = ledger
    this.#rows = rows
  }

  /** The state and the recent decisions, ordered by number. */
  get decisions(): readonly Certificate[] {
    return [...this.#rows.listFrom(1)]
  }

  /**
   * Applies a decision to the ledger, and keeps it. Returns the numbers of the decisions that are
   * no longer kept.
   */
  append(certificate: Certificate): readonly number[] {
    const { number, proposal } = certificate
    const rows = this.#rows
    const { summary } = rows

    const replacedNumber = this.ledger.append(proposal, number)
    const replaced = [...summary.replaced]
    rows.add(certificate)
    this.#tree = this.#tree?.with(number, proposal.id)

    if (replacedNumber !== undefined) {
      replaced.push(replacedNumber)
      this.#tree = this.#tree?.without(replacedNumber)
    }

    const pruned = replaced.filter((each) => !this.#isRecent(each))
    let bytes = summary.bytes + certificateBytes(certificate)

    for (const each of pruned) {
      bytes -= certificateBytes(rows.get(each) as Certificate)
      rows.delete(each)
    }

    rows.summary = { bytes, replaced: replaced.filter((each) => this.#isRecent(each)) }
    return pruned
  }

  #isRecent(number: number): boolean {
    return number > this.ledger.lastNumber - this.limits.recentDecisions
  }

  // ---- digests ----------------------------------------------------------------------------------

  /** Returns the digest that the state would have if this proposal were the next decision. */
  digestAfter(proposal: SignedProposal): string {
    return this.#preview([{ number: this.ledger.nextNumber, proposal }]).digest
  }

  /**
   * Checks that these later decisions lead to the state that the last of them certifies. If so,
   * returns those that belong to that state, because the digest does not vouch for the others.
   */
  checkState(decisions: readonly Certificate[]): readonly Certificate[] | undefined {
    const { digest, replaced } = this.#preview(decisions)
    const isCertified = digest === decisions.at(-1)?.state

    return isCertified ? decisions.filter(({ number }) => !replaced.has(number)) : undefined
  }

  #preview(decisions: readonly Pick<Certificate, 'number' | 'proposal'>[]) {
    const ledger = this.ledger.fork()
    const replaced = new Set<number>()
    let tree = this.#loadTree()

    for (const { number, proposal } of decisions) {
      const replacedNumber = ledger.append(proposal, number)
      tree = tree.with(number, proposal.id)

      if (replacedNumber !== undefined) {
        replaced.add(replacedNumber)
        tree = tree.without(replacedNumber)
      }
    }

    return { digest: tree.digest, replaced }
  }

  #loadTree(): StateTree {
    if (this.#tree === undefined) {
      this.#tree = new StateTree()

      for (const { number, proposal } of this.#listState(1)) {
        this.#tree = this.#tree.with(number, proposal.id)
      }
    }

    return this.#tree
  }

  // ---- answering requests -----------------------------------------------------------------------

  /**
   * Returns one page of what the sender of the request lacks: the decisions that follow its own if
   * we still have them, and otherwise a part of a snapshot.
   */
  answer({ number, continuesSnapshot }: SyncRequest): readonly (Certificate | SnapshotPage)[] {
    const first = Math.max(1, number)
    if (first >= this.ledger.nextNumber) {
      return []
    }

    const hasNext = this.#isRecent(first) && this.#rows.get(first) !== undefined
    if (hasNext && !continuesSnapshot) {
      return takePage(this.#listConsecutive(first), this.limits)
    }

    // The newest decision has not been replaced, so it ends every snapshot.
    const decisions = takePage(this.#listState(first), this.limits)
    const isLast = decisions.at(-1)?.number === this.ledger.lastNumber
    return [{ kind: 'snapshot', number: first, isLast, decisions }]
  }

  *#listConsecutive(first: number): Generator<Certificate> {
    for (let next = this.#rows.get(first); next; next = this.#rows.get(next.number + 1)) {
      yield next
    }
  }

  *#listState(first: number): Generator<Certificate> {
    const replaced = new Set(this.#rows.summary.replaced)

    for (const certificate of this.#rows.listFrom(first)) {
      if (!replaced.has(certificate.number)) {
        yield certificate
      }
    }
  }
}

function takePage(decisions: Iterable<Certificate>, { pageBytes }: HistoryLimits): Certificate[] {
  const page: Certificate[] = []
  let bytes = 0

  for (const certificate of decisions) {
    page.push(certificate)
    bytes += certificateBytes(certificate)

    if (bytes >= pageBytes) {
      break
    }
  }

  return page
}
