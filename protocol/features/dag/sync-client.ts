// Sends the `sync` requests with which a member of a DAG asks the voting members (*validators*) for
// the signed changes that it lacks. The DAG's state machine (machine.ts) says what is missing, and
// sync-server.ts answers at the other end. A *batch* is the set of changes that one decision makes
// final, and a *checkpoint* is the state after it.
//
// A request gives one of four reasons:
//
// - `behind` asks for a decided batch. A validator that no longer has it sends a checkpoint.
// - `inquiry` asks only whether the validator would answer that.
// - `fetch` asks for a proposed batch, or else for the changes that are not final yet.
// - `gossip` asks for those changes too, and invites the peer to fetch ours.
//
// Links lose nothing, so an overdue batch is usually just late, and a second request would fetch it
// twice. But the validator may also lack the batch, or withhold it. No timeout can tell these cases
// apart, so we send others an inquiry, and repeat the request only if a reply overtakes the batch.

import type { Peer, RequestSchedule } from './requests.ts'
import { SkipPlan } from './skip-plan.ts'
import { TURN_MS } from './turns.ts'
import type { BatchSummary, DagContext } from './types.ts'

/** The wait between our requests doubles with each one. Beyond this, we consider the DAG stuck. */
const STUCK_WAIT_MS = 2 * TURN_MS

export type SyncReason = 'behind' | 'inquiry' | 'fetch' | 'gossip'

export interface SyncOwner {
  /** The endpoints of the validators that are present. */
  validatorPeers(): readonly Peer[]
  /** Without a `digest`, the request is for the next decided batch, if we know of one. */
  sendRequest(to: Peer, reason: SyncReason, digest?: string): void
}

export class SyncClient {
  readonly #context: DagContext
  readonly #schedule: RequestSchedule
  readonly #owner: SyncOwner
  /** Decides when to give up on a decided batch, and *skip* to a later checkpoint instead. */
  readonly #skipPlan = new SkipPlan()
  /** The validators from which we have requested the next decided batch. */
  readonly #requested = new Set<string>()
  /** The connections whose reply to an inquiry would show that the batch has been overtaken. */
  readonly #inquired = new Set<string>()
  /** The first of them that has replied. It gets our next request. */
  #volunteer: Peer | undefined

  constructor(context: DagContext, schedule: RequestSchedule, owner: SyncOwner) {
    this.#context = context
    this.#schedule = schedule
    this.#owner = owner
  }

  requestDecidedBatch(): void {
    if (this.#volunteer !== undefined) {
      return this.request(this.#volunteer, 'behind')
    }

    const peers = this.#skipPlan.choosePeers(this.#owner.validatorPeers())
    this.#requestFromOne(peers, this.#requested.size === 0 ? 'behind' : 'inquiry')
  }

  /** Called when a validator says that it has the next decided batch. */
  receiveAvailable(from: Peer, nowMs: number): void {
    if (this.#inquired.delete(from.connectionId)) {
      this.#volunteer ??= from
      this.#schedule.scheduleBy(nowMs)
    }
  }

  request(peer: Peer, reason: SyncReason): void {
    if (reason === 'inquiry') {
      this.#inquired.add(peer.connectionId)
    } else if (reason === 'behind') {
      // Earlier inquiries have a head start on this request, so their replies prove nothing. Each
      // validator voids them only once, or a quick hostile one could keep volunteering.
      if (!this.#requested.has(peer.id)) {
        this.#inquired.clear()
      }

      this.#requested.add(peer.id)
      this.#volunteer = undefined
    }

    this.#owner.sendRequest(peer, reason)
  }

  /**
   * Asks one proposer for a batch that we lack. If the DAG is stuck, we also gossip with another.
   */
  requestProposedBatch(lacking: readonly BatchSummary[]): void {
    const peers = this.#owner.validatorPeers()
    const findBatchOf = ({ id }: Peer) => lacking.find(({ proposer }) => proposer === id)
    const proposers = peers.filter((peer) => findBatchOf(peer) !== undefined)

    const proposer = this.#schedule.choosePeer(proposers, this.#context.random)
    if (proposer !== undefined) {
      this.#owner.sendRequest(proposer, 'fetch', findBatchOf(proposer)?.digest)
    }

    if (this.#schedule.waitMs > STUCK_WAIT_MS) {
      const others = peers.filter((peer) => peer !== proposer)
      this.#requestFromOne(others, 'gossip')
    }
  }

  gossip(): void {
    this.#requestFromOne(this.#owner.validatorPeers(), 'gossip')
  }

  /**
   * Called when a validator has offered a checkpoint in place of the batch that we asked for. If we
   * skip to it, the application misses events, so we first ask other validators for the batch.
   * Returns true once we should take the checkpoint.
   */
  considerSkipping(sender: Peer, nowMs: number): boolean {
    const validatorCount = this.#context.validators().length
    const present = this.#owner.validatorPeers()
    const next = this.#skipPlan.addOffer(sender, present, validatorCount, nowMs)

    if (next.kind === 'ask-one') {
      this.#requestFromOne(next.peers, 'behind')
    } else if (next.kind === 'ask-all') {
      for (const peer of next.peers) {
        this.request(peer, 'behind')
      }
    }

    return this.#skipPlan.isDue(nowMs)
  }

  /** Called for each new checkpoint, after which we need a different batch. */
  reset(): void {
    this.#requested.clear()
    this.#inquired.clear()
    this.#volunteer = undefined
    this.#skipPlan.reset()
  }

  #requestFromOne(peers: readonly Peer[], reason: SyncReason): void {
    const peer = this.#schedule.choosePeer(peers, this.#context.random)
    if (peer !== undefined) {
      this.request(peer, reason)
    }
  }
}
