// Builds the edge's response to a `sync` message, with which a peer asks for an agreement's
// decisions from a given number on. Each response ends with a `head` message, which says how far
// the log goes. A peer that has not got that far asks again.

import { KIB } from '../../../protocol/core/base/units.ts'
import {
  decodeMessage,
  encodeMessage,
} from '../../../protocol/features/agreement/crypto/wire.ts'
import type { LogMachine } from '../../../protocol/features/agreement/log/machine.ts'
import type { Certificate, Message } from '../../../protocol/features/agreement/types.ts'
import { suite } from '../../core/native-suite.ts'
import type { EdgeSigner } from './edge-signer.ts'
import { encodeForStorage, type LogStore } from './log-store.ts'

/** The edge adds decisions to a response until the response reaches this size. */
const RESPONSE_BYTES = 512 * KIB

type SyncRequest = Extract<Message, { kind: 'sync' }>

export function encodeHead({ nextNumber, isFull }: LogStore): Uint8Array {
  return encodeMessage({ kind: 'head', number: nextNumber, isFull })
}

export class SyncResponder {
  readonly #machine: LogMachine
  readonly #store: LogStore
  readonly #signer: EdgeSigner

  constructor(machine: LogMachine, store: LogStore, signer: EdgeSigner) {
    this.#machine = machine
    this.#store = store
    this.#signer = signer
  }

  /** Resolves to the encoded messages of the response. */
  async respond(request: SyncRequest): Promise<readonly Uint8Array[]> {
    const wantsCheckpoint = request.acceptsCheckpoint && this.#machine.ledger.isNetworkWide
    return wantsCheckpoint ? this.#checkpointFrom(request.number) : this.#logFrom(request.number)
  }

  /** Returns the decisions from `first` on, and if they all fit, the vote that is in progress. */
  #logFrom(first: number): readonly Uint8Array[] {
    const { ledger, messagesInProgress } = this.#machine
    const decisions: Uint8Array[] = []
    let number = Math.max(1, first)
    let bytes = 0

    while (number < ledger.nextNumber && bytes < RESPONSE_BYTES) {
      const decision = this.#store.loadDecision(number)
      decisions.push(decision)
      bytes += decision.length
      number++
    }

    const inProgress = number === ledger.nextNumber ? messagesInProgress : []
    return [...decisions, ...inProgress.map(encodeMessage), encodeHead(this.#store)]
  }

  /**
   * Resolves to one page of the *checkpoint*, a shortened log with only the newest decision for
   * each key, which the edge signs for the new peers of a network.
   */
  async #checkpointFrom(first: number): Promise<readonly Uint8Array[]> {
    // The checkpoint ends with the decision that set the current member list. A peer can verify all
    // later decisions against that list, so those are sent with their original votes.
    const last = this.#store.loadEntry('members')?.number ?? 0
    if (first > last) {
      return this.#logFrom(first)
    }

    const page = await this.#store.checkpointIndex.readPage(first, last, (number) =>
      this.#certify(number),
    )
    const ending = page.isComplete ? this.#logFrom(last + 1) : [encodeHead(this.#store)]

    return [...page.certificates, ...ending]
  }

  async #certify(number: number): Promise<Uint8Array> {
    const stored = this.#store.loadDecision(number)
    const { proposal } = (await decodeMessage(suite.hash, stored)) as Certificate
    const { founding } = this.#machine.ledger

    return encodeForStorage(await this.#signer.certify(founding, number, proposal))
  }
}
