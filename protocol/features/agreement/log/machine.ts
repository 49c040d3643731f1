// The edge's part in an agreement, which is a log of decisions on which some members, the
// *validators*, vote. The edge leads the first round of each decision, which goes like this:
//
// 1. Each validator sends a `status` that lists the proposals it approves. This is not yet a vote.
// 2. Once a quorum approves a proposal, the edge sends the validators a signed *offer* of it.
// 3. The validators vote `prepare`. The edge sends them a quorum of those votes, called a *lock*.
// 4. The validators vote `commit`. The edge stores and broadcasts a quorum of those: the decision.
//
// If that round fails, the validators lead further rounds without the edge. The edge does not count
// towards a quorum, and safety does not depend on it.

import type { Machine } from '../../../core/base/machine-interface.ts'
import type { History } from '../history.ts'
import type { Ledger } from '../ledger.ts'
import { EDGE_SNAPSHOT_BYTES_MAX } from '../limits.ts'
import { Snapshots } from '../snapshots.ts'
import {
  type Ballot,
  type Certificate,
  EDGE_ROUND,
  type Message,
  NO_STATE,
  type SignedProposal,
  type SnapshotPage,
  type Status,
  type SyncRequest,
  type Vote,
} from '../types.ts'
import { Approvals, Tally } from '../vote-counts.ts'

/**
 * The edge's newest offer. This record must survive a restart, because two different offers in one
 * round would prove the edge dishonest.
 */
export interface OfferRecord {
  readonly ballot: Ballot
  /**
   * Earlier offers that failed. If the edge forgot them after a restart, it could keep offering the
   * same failing proposals forever.
   */
  readonly failed: readonly string[]
}

/**
 * The host has verified all signatures, and that votes are from validators and certificates have a
 * quorum. A `status` is not signed, so the machine checks its sender.
 */
export interface LogInput {
  readonly kind: 'message'
  readonly from: string
  readonly message: Message
}

export type LogEffect =
  /** `to` lists the recipients, unless the message is for all peers. */
  | { readonly kind: 'broadcast'; readonly message: Message; readonly to?: readonly string[] }
  | { readonly kind: 'storeProposal' | 'deleteProposal'; readonly proposal: SignedProposal }
  /** The decision has been added to the history's rows. */
  | { readonly kind: 'decided'; readonly certificate: Certificate }
  /** We have caught up from a snapshot. Send all peers a `head`, so that they can follow. */
  | { readonly kind: 'announceHead' }
  | { readonly kind: 'storeOffer'; readonly record: OfferRecord }
  /**
   * Sign the ballot, and feed it back in as a `vote` message in the phase `offer`. After a restart,
   * the host does the same for a stored offer that is still current.
   */
  | { readonly kind: 'signOffer'; readonly ballot: Ballot }

export class LogMachine implements Machine<LogInput, LogEffect> {
  readonly wakeAtMs = undefined
  /** Holds the open proposals, the current members (its `epoch`) and the rules. */
  readonly ledger: Ledger
  readonly history: History
  /** What members are uploading, after they have made many decisions without the edge. */
  readonly snapshots: Snapshots
  #effects: LogEffect[] = []
  /** Set once we have chosen the proposal to offer for the current decision. */
  #offerRecord: OfferRecord | undefined
  // Members resend their approvals and votes after the edge restarts, so neither has to be
  // persisted.
  #approvals = new Approvals()
  #tally = new Tally()
  /** The signed offer and the lock of the current decision, for peers that connect later. */
  #signedOffer: Certificate | undefined
  #lock: Certificate | undefined
  /**
   * The proposals whose offers failed. Malicious members may have approved them without intending
   * to vote for them. The edge therefore does not retry them, although a validator that leads a
   * later round may.
   */
  readonly #failedProposals: Set<string>

  constructor(history: History, stored: OfferRecord | undefined) {
    const { ledger } = history

    this.ledger = ledger
    this.history = history
    this.snapshots = new Snapshots(history, EDGE_SNAPSHOT_BYTES_MAX)
    this.#failedProposals = new Set(stored?.failed.filter((id) => ledger.open.has(id)))
    this.#offerRecord = stored?.ballot.number === ledger.nextNumber ? stored : undefined
  }

  /**
   * Returns one page of the decisions that a peer lacks, and if they all fit, the vote that is in
   * progress. The host adds a `head`, and a peer that has not got that far asks again.
   */
  answerSync(peer: string, request: SyncRequest): readonly Message[] {
    const page = this.history.answer(request)
    const last = page.at(-1)
    const nextNumber = last === undefined ? request.number : last.number + 1
    const isUpToDate =
      last?.kind === 'snapshot' ? last.isLast : nextNumber === this.ledger.nextNumber

    // A peer follows each page that it uploads with a `sync`, so we ask for the next page here.
    const ownRequest = this.snapshots.nextRequest(peer)

    return [
      ...page,
      ...(isUpToDate ? this.#messagesInProgress : []),
      ...(ownRequest.continuesSnapshot ? [ownRequest] : []),
    ]
  }

  /** The messages that a peer needs in order to vote on the current decision. */
  get #messagesInProgress(): readonly Message[] {
    const proposals = [...this.ledger.open.values()].map(
      (proposal) => ({ kind: 'proposal', proposal }) as const,
    )
    return [...proposals, this.#signedOffer, this.#lock].filter((message) => message !== undefined)
  }

  receive({ from, message }: LogInput): readonly LogEffect[] {
    this.#effects = []
    this.#handle(from, message)

    return this.#effects
  }

  #handle(from: string, message: Message): void {
    if (message.kind === 'proposal') {
      return this.#addProposal(message.proposal)
    }

    if (message.kind === 'snapshot') {
      return this.#receiveSnapshot(from, message)
    }

    const isCurrent = 'number' in message && message.number === this.ledger.nextNumber
    if (!isCurrent) {
      return
    }

    if (message.kind === 'status' && this.ledger.epoch.isValidator(from)) {
      this.#receiveStatus(from, message)
    } else if (message.kind === 'vote' && this.#belongsToOurRound(message)) {
      this.#countVote(message)
    } else if (message.kind === 'certificate' && message.phase === 'commit') {
      this.#decide(message)
    }
  }

  #addProposal(proposal: SignedProposal): void {
    // A proposer that is over its limit loses its oldest proposal, but never the one on offer.
    const offeredId = this.#offerRecord?.ballot.proposal
    const { isAdded, evicted } = this.ledger.add(proposal, offeredId)
    if (!isAdded) {
      return
    }

    if (evicted !== undefined) {
      this.#deleteProposal(evicted)
    }

    this.#effects.push({ kind: 'storeProposal', proposal })
    this.#sendToValidators({ kind: 'proposal', proposal })
    this.#makeOffer()
  }

  #receiveStatus(from: string, { approved }: Status): void {
    this.#approvals.set(from, approved)
    this.#makeOffer()
  }

  /**
   * Offers the oldest proposal with enough approvals, unless this decision has an offer already.
   */
  #makeOffer(): void {
    if (this.#offerRecord !== undefined) {
      return
    }

    const proposal = this.#approvals
      .candidates(this.ledger)
      .find(({ id }) => !this.#failedProposals.has(id))
    if (proposal === undefined) {
      return
    }

    const number = this.ledger.nextNumber
    const ballot = {
      phase: 'offer',
      number,
      round: EDGE_ROUND,
      state: NO_STATE,
      proposal: proposal.id,
    } as const
    this.#offerRecord = { ballot, failed: [...this.#failedProposals] }
    this.#tally = new Tally()
    this.#effects.push(
      { kind: 'storeOffer', record: this.#offerRecord },
      { kind: 'signOffer', ballot },
    )
  }

  /** True for our own signature on the offer, and for the validators' votes in our round. */
  #belongsToOurRound({ phase, signer, round }: Vote): boolean {
    return phase === 'offer' ? signer === this.ledger.edgeId : round === EDGE_ROUND
  }

  /**
   * Collects the signatures on the offered proposal, and announces each phase that they complete.
   */
  #countVote(vote: Vote): void {
    const proposal = this.ledger.open.get(vote.proposal)
    const offeredId = this.#offerRecord?.ballot.proposal
    if (proposal === undefined || proposal.id !== offeredId) {
      return
    }

    const certificate = this.#tally.add(vote, proposal, this.ledger.epoch)
    if (certificate === undefined) {
      return
    }

    if (certificate.phase === 'commit') {
      return this.#decide(certificate)
    }

    if (certificate.phase === 'offer') {
      this.#signedOffer = certificate
    } else {
      this.#lock = certificate
    }

    this.#sendToValidators(certificate)
  }

  /** The other peers need only decisions. One that starts to vote sends a `sync`. */
  #sendToValidators(message: Message): void {
    this.#effects.push({ kind: 'broadcast', message, to: this.ledger.epoch.validators })
  }

  #decide(certificate: Certificate): void {
    this.#applyDecisions([certificate])
    this.#effects.push({ kind: 'broadcast', message: certificate })
  }

  #receiveSnapshot(from: string, page: SnapshotPage): void {
    const outcome = this.snapshots.receive(from, page)
    if (outcome.kind === 'complete') {
      this.#applyDecisions(outcome.decisions)
      this.#effects.push({ kind: 'announceHead' })
    }
  }

  #applyDecisions(decisions: readonly Certificate[]): void {
    // If our offer is still open after this, the validators have decided another proposal in a
    // later round, so it has failed.
    const offeredId = this.#offerRecord?.ballot.proposal
    if (offeredId !== undefined) {
      this.#failedProposals.add(offeredId)
    }

    for (const certificate of decisions) {
      this.history.append(certificate)
      this.#effects.push({ kind: 'decided', certificate })
      this.#deleteProposal(certificate.proposal)
    }

    // A decision, such as a ban, can make other open proposals illegal.
    for (const proposal of this.ledger.closeForbidden()) {
      this.#deleteProposal(proposal)
    }

    this.snapshots.cancelOvertaken()
    this.#offerRecord = undefined
    this.#signedOffer = undefined
    this.#lock = undefined
    this.#approvals = new Approvals()
    this.#tally = new Tally()
  }

  #deleteProposal(proposal: SignedProposal): void {
    this.#failedProposals.delete(proposal.id)
    this.#effects.push({ kind: 'deleteProposal', proposal })
  }
}
