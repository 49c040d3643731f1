// The storage of one agreement, which is a numbered log of decisions. Each decision sets a key to
// the value in a signed *proposal*, and its *certificate* holds the votes that decided it.
//
//   seed               the seed of the key with which the edge signs
//   founding           the proposal that created the agreement
//   epoch              the proposal with the current member list, once that has changed
//   head               the next decision's number
//   history            the size of the decisions that are kept, and which of them are replaced
//   decision/<number>  a decision's certificate, until it is pruned
//   entry/<key>        the newest decision for a key
//   open/<id>          a proposal that awaits a decision
//   offer              the proposal that the edge has most recently put to the vote

import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { Epoch } from '../../../protocol/features/agreement/epoch.ts'
import {
  type DecisionRows,
  EMPTY_HISTORY,
  type HistorySummary,
} from '../../../protocol/features/agreement/history.ts'
import {
  Ledger,
  type LedgerEntries,
  type LedgerEntry,
} from '../../../protocol/features/agreement/ledger.ts'
import type { OfferRecord } from '../../../protocol/features/agreement/log/machine.ts'
import type { Certificate, SignedProposal } from '../../../protocol/features/agreement/types.ts'

/** The number is padded, so that the rows are listed in the order of their decisions. */
const decisionKey = (number: number) => `decision/${String(number).padStart(10, '0')}`

/** The rows in which the log's machine keeps its history. */
class StoredDecisions implements DecisionRows {
  readonly #kv: SyncKvStorage

  constructor(kv: SyncKvStorage) {
    this.#kv = kv
  }

  get summary(): HistorySummary {
    return this.#kv.get<HistorySummary>('history') ?? EMPTY_HISTORY
  }

  set summary(summary: HistorySummary) {
    this.#kv.put('history', summary)
  }

  get(number: number): Certificate | undefined {
    return this.#kv.get<Certificate>(decisionKey(number))
  }

  add(certificate: Certificate): void {
    // The signatures are copied, because storing a view would store the whole frame behind it.
    const votes = certificate.votes.map(({ signer, keyAndSignature }) => ({
      signer,
      keyAndSignature: keyAndSignature.slice(),
    }))

    this.#kv.put(decisionKey(certificate.number), { ...certificate, votes })
  }

  delete(number: number): void {
    this.#kv.delete(decisionKey(number))
  }

  *listFrom(number: number): Generator<Certificate> {
    const range = { prefix: 'decision/', start: decisionKey(number) }
    for (const [, certificate] of this.#kv.list<Certificate>(range)) {
      yield certificate
    }
  }
}

export class LogStore {
  readonly decisions: DecisionRows
  readonly #kv: SyncKvStorage
  readonly #bytesMax: number

  constructor(kv: SyncKvStorage, bytesMax: number) {
    this.decisions = new StoredDecisions(kv)
    this.#kv = kv
    this.#bytesMax = bytesMax
  }

  /** The seed is the first thing that is stored. */
  get isEmpty(): boolean {
    return this.#kv.get('seed') === undefined
  }

  get isFull(): boolean {
    return this.decisions.summary.bytes >= this.#bytesMax
  }

  get nextNumber(): number {
    return this.#kv.get<number>('head') ?? 1
  }

  loadOrCreateSeed(): Uint8Array {
    const stored = this.#kv.get<Uint8Array>('seed')
    if (stored !== undefined) {
      return stored
    }

    const seed = crypto.getRandomValues(new Uint8Array(SIZES.signatureSeed))
    this.#kv.put('seed', seed)
    return seed
  }

  saveFounding(founding: SignedProposal): void {
    this.#kv.put('founding', founding)
  }

  /**
   * Returns the agreement's current state, or undefined if it has not been founded yet. The ledger
   * reads and writes its entries directly in this storage.
   */
  loadLedger(): Ledger | undefined {
    const founding = this.#kv.get<SignedProposal>('founding')
    if (founding === undefined) {
      return undefined
    }

    const epoch = new Epoch(this.#kv.get<SignedProposal>('epoch') ?? founding)
    const open = [...this.#kv.list<SignedProposal>({ prefix: 'open/' })]
      .map(([, proposal]) => proposal)
      .sort((a, b) => a.timeMs - b.timeMs)

    const entries: LedgerEntries = {
      get: (key) => this.#kv.get<LedgerEntry>(`entry/${key}`),
      set: (key, entry) => this.#kv.put(`entry/${key}`, entry),
    }

    return new Ledger(founding, { entries, nextNumber: this.nextNumber, epoch, open })
  }

  saveProposal(proposal: SignedProposal): void {
    this.#kv.put(`open/${proposal.id}`, proposal)
  }

  deleteProposal(proposal: SignedProposal): void {
    this.#kv.delete(`open/${proposal.id}`)
  }

  saveOffer(record: OfferRecord): void {
    this.#kv.put('offer', record)
  }

  loadOffer(): OfferRecord | undefined {
    return this.#kv.get<OfferRecord>('offer')
  }

  /** Records where the ledger stands after a decision. */
  saveProgress({ number, proposal }: Certificate): void {
    this.#kv.put('head', number + 1)

    if (proposal.key === 'members') {
      this.#kv.put('epoch', proposal)
    }
  }
}
