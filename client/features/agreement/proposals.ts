// Signs and submits this client's proposals in an agreement, and settles each call once the members
// have decided or refused its proposal.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { signProposal } from '../../../protocol/features/agreement/crypto/signatures.ts'
import { withdrawalKey } from '../../../protocol/features/agreement/keys.ts'
import type { Objection } from '../../../protocol/features/agreement/ledger.ts'
import { OPEN_PROPOSALS_MAX } from '../../../protocol/features/agreement/limits.ts'
import type { SignedProposal } from '../../../protocol/features/agreement/types.ts'
import { type CallOptions, type FeatureHost, nowMs, within } from '../../host/index.ts'
import type { Decision } from './api.ts'
import { getConsensusCounts } from './consensus-counts.ts'
import { objectionError, prunedOutcomeError, rejectedError, voteTimeoutError } from './errors.ts'
import { isPeerList, isSupernodesKey } from './keys.ts'
import type { RunningMember } from './member.ts'

/** What a caller chooses about a proposal. */
export interface ProposalContent {
  readonly key: string
  readonly value: unknown
  /** The number of the newest decision that the caller knew. By default, the newest at signing. */
  readonly seen?: number
  /** Only in a list of members: those who vote, and the device from which each of them votes. */
  readonly validators?: readonly string[]
  readonly devices?: readonly string[]
}

export class Proposals {
  readonly #host: FeatureHost
  readonly #member: RunningMember
  /** Pending `propose` calls, keyed by proposal id. */
  readonly #pendingCalls = new Map<string, PromiseWithResolvers<Decision>>()
  /** Our proposals whose withdrawal we have already proposed. */
  readonly #withdrawn = new WeakSet<SignedProposal>()
  /** The number of `propose` calls in progress, including those that are still signing. */
  #callsInProgress = 0
  readonly #closing = new AbortController()

  constructor(host: FeatureHost, member: RunningMember) {
    this.#host = host
    this.#member = member
  }

  /** Signs and submits a proposal, and resolves once it has been decided. */
  async propose(content: ProposalContent, callOptions: CallOptions): Promise<Decision> {
    const { key, value } = content
    const { ledger } = this.#member

    if (isSupernodesKey(key, ledger) && !isPeerList(value)) {
      throw new TypeError("propose: the key 'supernodes' takes an array of peer ids")
    }

    if (this.#callsInProgress >= OPEN_PROPOSALS_MAX) {
      const problem = `this peer already has ${this.#callsInProgress} open proposals`
      throw new WaypostError('queue-full', problem, {
        hint: 'Wait for them to be decided before proposing more.',
      })
    }

    this.#callsInProgress++

    try {
      const proposal = await this.#sign(content)
      const objection = ledger.findObjection(proposal)
      this.#closing.signal.throwIfAborted()

      if (objection !== undefined) {
        throw objectionError(objection, key)
      }

      return await this.#submit(proposal, callOptions)
    } finally {
      this.#callsInProgress--
    }
  }

  async #submit(proposal: SignedProposal, callOptions: CallOptions): Promise<Decision> {
    const call = Promise.withResolvers<Decision>()
    this.#pendingCalls.set(proposal.id, call)

    const proposedAtMs = nowMs()
    const timeoutError = () => voteTimeoutError(proposal.key, this.#member.countAnswers(proposal))
    const limits = { ...callOptions, closed: this.#closing.signal, timeoutError }

    try {
      const decision = await within(`deciding '${proposal.key}'`, limits, () => {
        this.#member.dispatch({ kind: 'propose', proposal })
        return call.promise
      })

      getConsensusCounts(this.#host).countDecision(nowMs() - proposedAtMs)
      return decision
    } finally {
      this.#pendingCalls.delete(proposal.id)
    }
  }

  /** Proposes to close one of our proposals for good, because too many members have refused it. */
  async withdraw(proposal: SignedProposal): Promise<void> {
    const key = withdrawalKey(proposal)

    // More refusals may arrive while we are signing.
    if (this.#withdrawn.has(proposal)) {
      return
    }

    this.#withdrawn.add(proposal)

    const withdrawal = await this.#sign({ key, value: null })
    this.#member.dispatch({ kind: 'propose', proposal: withdrawal })
  }

  resolveCall(decision: Decision): void {
    this.#pendingCalls.get(decision.id)?.resolve(decision)
  }

  /** Rejects the call that waits for a proposal which can no longer be decided. */
  rejectCall(proposal: SignedProposal, objection: Objection): void {
    const call = this.#pendingCalls.get(proposal.id)
    call?.reject(
      objection === 'withdrawn'
        ? rejectedError(proposal.key, this.#member.countAnswers(proposal))
        : objectionError(objection, proposal.key),
    )
  }

  rejectAsPruned({ id, key }: SignedProposal): void {
    this.#pendingCalls.get(id)?.reject(prunedOutcomeError(key))
  }

  /** As after a timeout, the proposals stay open, and may still be decided. */
  rejectCalls(error: WaypostError): void {
    for (const call of this.#pendingCalls.values()) {
      call.reject(error)
    }
  }

  close(error: WaypostError): void {
    this.#closing.abort(error)
  }

  #sign(content: ProposalContent): Promise<SignedProposal> {
    // A proposal names its agreement by the id of the first proposal, and states the number of the
    // newest decision that its proposer has seen.
    const { founding, lastNumber: seen } = this.#member.ledger
    const draft = { agreement: founding.id, timeMs: Date.now(), seen, ...content }
    return signProposal(this.#host.suite.hash, this.#host.self.key, draft)
  }
}
