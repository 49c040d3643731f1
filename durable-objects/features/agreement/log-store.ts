// The storage of one agreement, which is a numbered log of decisions. Each decision sets a key to
// the value in a signed *proposal*, and its *certificate* holds the votes that decided it.
//
//   seed               the seed of the key with which the edge signs
//   founding           the proposal that created the agreement
//   epoch              the proposal with the current member list, once that has changed
//   head               the next decision's number, and the size of the log
//   decision/<number>  a decision's encoded certificate
//   entry/<key>        the newest decision for a key
//   open/<id>          a proposal that awaits a decision
//   offer              the proposal that the edge has most recently put to the vote

import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { encodeMessage } from '../../../protocol/features/agreement/crypto/wire.ts'
import { Epoch } from '../../../protocol/features/agreement/epoch.ts'
import {
  Ledger,
  type LedgerEntries,
  type LedgerEntry,
} from '../../../protocol/features/agreement/ledger.ts'
import type { OfferRecord } from '../../../protocol/features/agreement/log/machine.ts'
import type { Certificate, SignedProposal } from '../../../protocol/features/agreement/types.ts'
import { CheckpointIndex } from './checkpoint-index.ts'

interface Head {
  /** The number that the next decision will have. */
  readonly number: number
  /** The total size of all decisions. */
  readonly bytes: number
}

/** Returns a copy, because storing a view would store the whole buffer behind it. */
export function encodeForStorage(certificate: Certificate): Uint8Array {
  return encodeMessage(certificate).slice()
}

export class LogStore {
  /** Filled only in a network's agreement. */
  readonly checkpointIndex: CheckpointIndex
  readonly #kv: SyncKvStorage
  readonly #bytesMax: number

  constructor(kv: SyncKvStorage, bytesMax: number) {
    this.checkpointIndex = new CheckpointIndex(kv)
    this.#kv = kv
    this.#bytesMax = bytesMax
  }

  /** The seed is the first thing that is stored. */
  get isEmpty(): boolean {
    return this.#kv.get('seed') === undefined
  }

  get isFull(): boolean {
    return this.#head.bytes >= this.#bytesMax
  }

  get nextNumber(): number {
    return this.#head.number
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
      get: (key) => this.loadEntry(key),
      set: (key, entry) => {
        if (ledger.isNetworkWide) {
          this.checkpointIndex.add(entry.number, this.loadEntry(key)?.number)
        }

        this.#kv.put(`entry/${key}`, entry)
      },
    }

    const ledger = new Ledger(founding, { entries, nextNumber: this.nextNumber, epoch, open })
    return ledger
  }

  loadEntry(key: string): LedgerEntry | undefined {
    return this.#kv.get<LedgerEntry>(`entry/${key}`)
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

  saveDecision(certificate: Certificate): void {
    const { number, proposal } = certificate
    const encoded = encodeForStorage(certificate)

    this.#kv.put(`decision/${number}`, encoded)
    this.#kv.put('head', { number: number + 1, bytes: this.#head.bytes + encoded.length })

    if (proposal.key === 'members') {
      this.#kv.put('epoch', proposal)
    }
  }

  /** Returns the encoded certificate of a decision between 1 and `nextNumber - 1`. */
  loadDecision(number: number): Uint8Array {
    return this.#kv.get(`decision/${number}`) as Uint8Array
  }

  get #head(): Head {
    return this.#kv.get<Head>('head') ?? { number: 1, bytes: 0 }
  }
}
