// The edge's role in an agreement. It orders proposals, offers one for each decision number, and
// aggregates votes into certificates. The edge has no vote, and safety does not depend on it.

import type { Machine } from '../../core/base/machine-interface.ts'
import { Approvals, type Ledger, Tally } from '../ledger.ts'
import { LEADER_TIMEOUT_MAX_MS, LEADER_TIMEOUT_MS } from '../limits.ts'
import {
  type Ballot,
  type Certificate,
  FINAL_ROUND,
  type Message,
  type Status,
  type Vertex,
  type Vote,
} from '../types.ts'

/**
 * The edge's newest offer. This record must survive a restart, because two different offers in one
 * round would prove the edge dishonest.
 */
export interface OfferRecord {
  readonly ballot: Ballot
  readonly atMs: number
  /**
   * Earlier offers that failed. If the edge forgot them after a restart, it could keep offering the
   * same failing vertices forever.
   */
  readonly failed: readonly string[]
}

export interface LogInput {
  readonly kind: 'message'
  readonly from: string
  readonly message: Message
}

export type LogEffect =
  /** Broadcast the message. A certificate of precommits goes only to the selected signers. */
  | { readonly kind: 'broadcast'; readonly message: Message }
  /**
   * Store the lock of a large agreement, so that it can be sent to members that did not approve the
   * locked vertex.
   */
  | { readonly kind: 'storeLock'; readonly certificate: Certificate }
  /** Answer the sender with the stored lock. */
  | { readonly kind: 'sendLock' }
  | { readonly kind: 'storeProposal' | 'deleteProposal'; readonly vertex: Vertex }
  | { readonly kind: 'storeDecision'; readonly certificate: Certificate }
  | { readonly kind: 'storeOffer'; readonly record: OfferRecord }
  /** Sign the ballot, and feed the vote back in as a message. */
  | { readonly kind: 'vote'; readonly ballot: Ballot }

export const isForSigners = (message: Message): boolean =>
  message.kind === 'certificate' && message.phase === 'precommit'

export class LogMachine implements Machine<LogInput, LogEffect> {
  readonly wakeAtMs = undefined
  readonly ledger: Ledger
  #effects: LogEffect[] = []
  #offered: OfferRecord | undefined
  // Members resend their approvals and votes after the edge restarts, so neither has to be
  // persisted.
  #approvals = new Approvals()
  #tally = new Tally()
  #offer: Certificate | undefined
  /**
   * The certificate to which members respond with a commit vote. It is the lock in a small
   * agreement, and the quorum of precommits in a large one.
   */
  #toCommit: Certificate | undefined
  /**
   * The vertices whose offers failed. Malicious members may have approved them without intending to
   * vote for them. In a large agreement the edge therefore retries them last, and in a small one it
   * does not retry them, although a member that leads a later round may.
   */
  readonly #failed: Set<string>

  constructor(ledger: Ledger, offered: OfferRecord | undefined) {
    this.ledger = ledger
    this.#failed = new Set(offered?.failed?.filter((id) => ledger.open.has(id)))
    this.#offered = offered?.ballot.number === ledger.number ? offered : undefined
  }

  /** The messages that a peer needs in order to vote on the current decision. */
  get current(): readonly Message[] {
    const proposals = [...this.ledger.open.values()].map(
      (vertex) => ({ kind: 'proposal', vertex }) as const,
    )
    return [...proposals, this.#offer, this.#toCommit].filter((message) => message !== undefined)
  }

  receive({ from, message }: LogInput, nowMs: number): readonly LogEffect[] {
    this.#effects = []
    if (message.kind === 'proposal') this.#open(message.vertex, nowMs)
    else if (!('number' in message) || message.number !== this.ledger.number) return this.#effects
    else if (message.kind === 'status' && this.ledger.epoch.has(from))
      this.#receiveStatus(from, message, nowMs)
    else if (message.kind === 'vote') this.#count(message, nowMs)
    else if (message.kind === 'certificate' && message.phase === 'commit') this.#decide(message)
    return this.#effects
  }

  #open(vertex: Vertex, nowMs: number): void {
    if (this.ledger.open.has(vertex.id)) return
    const replaced = this.ledger.add(vertex, this.#offered?.ballot.vertex)
    if (!this.ledger.open.has(vertex.id)) return
    if (replaced !== undefined) this.#delete(replaced)
    this.#effects.push(
      { kind: 'storeProposal', vertex },
      { kind: 'broadcast', message: { kind: 'proposal', vertex } },
    )
    if (this.#offered === undefined) this.#makeOffer(0, this.#candidate(), nowMs)
  }

  #receiveStatus(from: string, { round, approved }: Status, nowMs: number): void {
    this.#approvals.set(from, approved)
    if (this.#offered === undefined) return this.#makeOffer(0, this.#candidate(), nowMs)
    // In a large agreement the edge leads all rounds.
    if (!this.ledger.epoch.isLarge) return
    const { ballot, atMs } = this.#offered
    if (ballot.round === FINAL_ROUND) {
      if (round > FINAL_ROUND && this.#toCommit === undefined)
        this.#effects.push({ kind: 'sendLock' })
      return
    }
    // The timeout grows only for a vertex that is offered again, so a bogus proposal delays the
    // others by only one short timeout.
    const factor = this.#failed.has(ballot.vertex) ? ballot.round + 1 : 1
    const timeoutMs = Math.min(LEADER_TIMEOUT_MS * factor, LEADER_TIMEOUT_MAX_MS)
    const isOverdue = round > ballot.round && nowMs - atMs >= timeoutMs
    if (isOverdue) {
      this.#failed.delete(ballot.vertex)
      this.#failed.add(ballot.vertex)
    }
    const next = this.#failed.has(ballot.vertex) ? this.#candidate(isOverdue) : undefined
    if (next !== ballot.vertex) this.#makeOffer(ballot.round + 1, next, nowMs)
  }

  /**
   * Returns the oldest vertex with enough approvals. Vertices that have already failed come last.
   */
  #candidate(allowsFailed = this.ledger.epoch.isLarge): string | undefined {
    const ids = this.#approvals.candidates(this.ledger).map(({ id }) => id)
    const fresh = ids.find((id) => !this.#failed.has(id))
    return fresh ?? (allowsFailed ? [...this.#failed].find((id) => ids.includes(id)) : undefined)
  }

  #makeOffer(round: number, vertex: string | undefined, atMs: number): void {
    if (vertex === undefined) return
    const ballot = { phase: 'offer', number: this.ledger.number, round, vertex } as const
    this.#offered = { ballot, atMs, failed: [...this.#failed] }
    this.#tally = new Tally()
    this.#effects.push({ kind: 'storeOffer', record: this.#offered }, { kind: 'vote', ballot })
  }

  #count(vote: Vote, nowMs: number): void {
    const { open, edge, epoch } = this.ledger
    const vertex = open.get(vote.vertex)
    const offered = this.#offered?.ballot
    if (vertex === undefined || vertex.id !== offered?.vertex) return
    if (vote.phase === 'offer' ? vote.signer !== edge : vote.round > 0) return
    if (vote.phase === 'prepare' && offered.round === FINAL_ROUND) return
    const certificate = this.#tally.add(vote, vertex, epoch)
    if (certificate === undefined) return
    if (certificate.phase === 'commit') return this.#decide(certificate)
    if (certificate.phase === 'prepare' && epoch.isLarge) {
      this.#effects.push({ kind: 'storeLock', certificate })
      return this.#makeOffer(FINAL_ROUND, vertex.id, nowMs)
    }
    if (certificate.phase === 'offer') this.#offer = certificate
    else this.#toCommit = certificate
    this.#effects.push({ kind: 'broadcast', message: certificate })
  }

  #decide(certificate: Certificate): void {
    if (this.#offered !== undefined) this.#failed.add(this.#offered.ballot.vertex)
    const closed = this.ledger.append(certificate.vertex)
    this.#effects.push({ kind: 'storeDecision', certificate })
    for (const vertex of [certificate.vertex, ...closed]) this.#delete(vertex)
    this.#effects.push({ kind: 'broadcast', message: certificate })
    this.#offered = this.#offer = this.#toCommit = undefined
    this.#approvals = new Approvals()
    this.#tally = new Tally()
  }

  #delete(vertex: Vertex): void {
    this.#failed.delete(vertex.id)
    this.#effects.push({ kind: 'deleteProposal', vertex })
  }
}
