// Runs the log of one agreement, which is a numbered sequence of decisions that its members make by
// voting. agreement-log.ts passes in the peers' frames. This class verifies them, charges them to
// the allowance, and performs what the state machine
// (protocol/features/agreement/log/machine.ts) makes of them. The platform holds back outgoing
// messages until earlier writes are on disk, so any decision that a client receives has been
// stored.
//
// A *proposal* is a signed request to set a key to a value. The *founding* proposal creates the
// agreement, and the *ledger* is the state that the decisions since then have produced. The edge
// puts a proposal to the vote by signing an *offer*, which is a ballot that names it.

import type { Payer } from '../../../protocol/core/edge/allowance/payer.ts'
import type { Charge, Payments } from '../../../protocol/core/edge/allowance/payments.ts'
import {
  costOfFounding,
  costOfMessage,
  costOfSnapshot,
} from '../../../protocol/features/agreement/cost.ts'
import {
  checkMessage,
  isSignedFor,
  roomHash,
} from '../../../protocol/features/agreement/crypto/signatures.ts'
import {
  decodeMessage,
  encodeMessage,
  ignoreMalformed,
} from '../../../protocol/features/agreement/crypto/wire.ts'
import { encodeBatch } from '../../../protocol/features/agreement/edge-frames.ts'
import { foundingEdgeId } from '../../../protocol/features/agreement/epoch.ts'
import { HISTORY_LIMITS, History } from '../../../protocol/features/agreement/history.ts'
import type { Ledger } from '../../../protocol/features/agreement/ledger.ts'
import { type LogEffect, LogMachine } from '../../../protocol/features/agreement/log/machine.ts'
import type { Ballot, Message, SignedProposal } from '../../../protocol/features/agreement/types.ts'
import { suite } from '../../core/native-suite.ts'
import { EdgeSigner } from './edge-signer.ts'
import type { LogStore } from './log-store.ts'

export interface LogOwner {
  readonly store: LogStore
  /** The object's name, made of the network and the room. */
  readonly name: string
  readonly payments: Payments
  /** Sends the frame to these peers, or else to all. */
  broadcast(frame: Uint8Array, to?: readonly string[]): void
  onDecision(proposal: SignedProposal): void
  /** If `work` throws, none of its writes and broadcasts take effect. */
  transaction<Result>(work: () => Result): Result
}

/** What became of a peer's frame. */
export type FrameOutcome =
  /** The frame has taken effect, or was harmless and has been ignored. */
  | { readonly kind: 'done' }
  /** The frame was a request for decisions, and `frame` is the response. */
  | { readonly kind: 'reply'; readonly frame: Uint8Array }
  /** The frame was malformed or forged. */
  | { readonly kind: 'invalid' }

export class StoredLog {
  readonly signer: EdgeSigner
  readonly #owner: LogOwner
  readonly #store: LogStore
  /** Undefined until the agreement is founded. */
  #machine: LogMachine | undefined

  static async open(owner: LogOwner): Promise<StoredLog> {
    const signer = await EdgeSigner.fromSeed(owner.store.loadOrCreateSeed())
    const log = new StoredLog(owner, signer)
    log.#loadMachine()
    await log.#resumeVoting()

    return log
  }

  private constructor(owner: LogOwner, signer: EdgeSigner) {
    this.signer = signer
    this.#owner = owner
    this.#store = owner.store
  }

  /** Undefined until the agreement is founded. */
  get ledger(): Ledger | undefined {
    return this.#machine?.ledger
  }

  get #foundedMachine(): LogMachine {
    if (this.#machine === undefined) {
      throw new TypeError('the agreement has not been founded yet')
    }

    return this.#machine
  }

  // ---- founding ---------------------------------------------------------------------------------

  /** A founding proposal names this hash, because the agreement has no id until it is founded. */
  hashRoom(): Promise<string> {
    return roomHash(suite.hash, this.#owner.name)
  }

  /**
   * Creates the agreement from a peer's frame. Resolves to false unless the frame is a founding
   * proposal that this peer has signed for this edge and room.
   */
  async receiveFounding(
    peer: string,
    bytes: Uint8Array,
    payer: Payer,
    charge: Charge,
  ): Promise<boolean> {
    const message = await decodeMessage(suite.hash, bytes).catch(ignoreMalformed)
    if (message?.kind !== 'proposal') {
      return false
    }

    const { proposal } = message
    const isValid =
      proposal.key === 'founding' &&
      proposal.proposer === peer &&
      foundingEdgeId(proposal) === this.signer.id &&
      (await isSignedFor(suite, await this.hashRoom(), proposal))
    if (!isValid) {
      return false
    }

    charge(payer, costOfFounding(bytes.length))
    this.adoptFounding(proposal)
    return true
  }

  /** Creates the agreement from a proposal that needs no further checks. */
  adoptFounding(founding: SignedProposal): void {
    this.#store.saveFounding(founding)
    this.#loadMachine()
  }

  // ---- messages ---------------------------------------------------------------------------------

  /** Handles a peer's frame, once the agreement is founded. Calls must not overlap. */
  async receive(
    from: string,
    bytes: Uint8Array,
    payer: Payer,
    charge: Charge,
  ): Promise<FrameOutcome> {
    const machine = this.#foundedMachine
    const message = await checkMessage(suite, machine.ledger, bytes, (number) =>
      machine.snapshots.findEpoch(from, number),
    )
    if (message === 'malformed' || message === 'forged') {
      return { kind: 'invalid' }
    }

    // The message is about another decision than the current one. That is no fault, because an
    // honest member's vote may arrive late.
    if (message === 'other-decision') {
      return { kind: 'done' }
    }

    if (message.kind === 'sync') {
      const response = [...machine.answerSync(from, message), this.#head]
      return { kind: 'reply', frame: encodeBatch(response.map(encodeMessage)) }
    }

    // Somebody else's proposal is no forgery, but only its proposer may submit it.
    if (message.kind === 'proposal' && message.proposal.proposer !== from) {
      return { kind: 'done' }
    }

    // Only proposals and uploaded decisions have a cost, which is paid before they are stored.
    const cost =
      message.kind === 'snapshot' && message.isLast
        ? costOfSnapshot([...machine.snapshots.listReceived(from), ...message.decisions])
        : costOfMessage(message, bytes.length, machine.ledger.epoch)
    if (cost !== undefined) {
      charge(payer, cost)
    }

    const effects = await this.#dispatch(from, message)

    // A duplicate, or a proposal that the rules forbid, stores nothing and so costs nothing.
    if (cost !== undefined && !effects.some(addsToStorage)) {
      this.#owner.payments.refund(payer, cost)
    }

    return { kind: 'done' }
  }

  /** Handles a message that the edge has signed itself. */
  async submitOwn(message: Message): Promise<void> {
    await this.#dispatch(this.signer.id, message)
  }

  // ---- the machine ------------------------------------------------------------------------------

  /** Builds the machine from storage. Does nothing if the agreement has not been founded yet. */
  #loadMachine(): void {
    const ledger = this.#store.loadLedger()
    if (ledger !== undefined) {
      const history = new History(ledger, HISTORY_LIMITS, this.#store.decisions)
      this.#machine = new LogMachine(history, this.#store.loadOffer())
    }
  }

  /** Continues with what was under way when the object last ran. */
  async #resumeVoting(): Promise<void> {
    const { ledger } = this
    if (ledger === undefined) {
      return
    }

    // Votes are not stored, so we have lost them if the object has hibernated with its sockets
    // open. The members send them again when we announce which decision we are working on.
    const hasUndecidedProposals = ledger.open.size > 0
    if (hasUndecidedProposals) {
      this.#broadcastHead()
    }

    // If the last offer is still undecided, we sign it again, as its signature is not stored.
    const lastOffer = this.#store.loadOffer()
    if (lastOffer?.ballot.number === ledger.nextNumber) {
      await this.#signOffer(lastOffer.ballot)
    }
  }

  /** Passes a message to the machine, and performs its effects. A full log ignores all messages. */
  async #dispatch(from: string, message: Message): Promise<readonly LogEffect[]> {
    if (this.#store.isFull) {
      return []
    }

    // A decision takes several rows, and a quota can refuse any of them.
    const effects = this.#owner.transaction(() => {
      const all = this.#foundedMachine.receive({ kind: 'message', from, message })
      for (const effect of all.filter((each) => each.kind !== 'signOffer')) {
        this.#perform(effect)
      }

      return all
    })

    for (const { ballot } of effects.filter((each) => each.kind === 'signOffer')) {
      await this.#signOffer(ballot)
    }

    return effects
  }

  async #signOffer(ballot: Ballot): Promise<void> {
    const { founding } = this.#foundedMachine.ledger
    await this.submitOwn(await this.signer.signBallot(founding, ballot))
  }

  #perform(effect: Exclude<LogEffect, { kind: 'signOffer' }>): void {
    switch (effect.kind) {
      case 'broadcast':
        return this.#owner.broadcast(encodeBatch([encodeMessage(effect.message)]), effect.to)

      case 'storeProposal':
        return this.#store.saveProposal(effect.proposal)

      case 'deleteProposal':
        return this.#store.deleteProposal(effect.proposal)

      case 'storeOffer':
        return this.#store.saveOffer(effect.record)

      case 'announceHead':
        return this.#broadcastHead()

      case 'decided':
        this.#store.saveProgress(effect.certificate)
        if (this.#store.isFull) {
          this.#broadcastHead()
        }

        return this.#owner.onDecision(effect.certificate.proposal)
    }
  }

  #broadcastHead(): void {
    this.#owner.broadcast(encodeBatch([encodeMessage(this.#head)]))
  }

  /** Tells a peer the number of the next decision, and whether the log is full. */
  get #head(): Message {
    return { kind: 'head', number: this.#store.nextNumber, isFull: this.#store.isFull }
  }
}

function addsToStorage({ kind }: LogEffect): boolean {
  return kind === 'storeProposal' || kind === 'storeOffer' || kind === 'decided'
}
