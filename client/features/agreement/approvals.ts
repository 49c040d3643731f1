// Answers the question whether this client votes for a proposal in an agreement. Most proposals are
// put to the `approve` functions of the application's open handles, and the answer is passed to the
// member (member.ts), which does the voting.

import { isHousekeepingKey } from '../../../protocol/features/agreement/keys.ts'
import type { SignedProposal } from '../../../protocol/features/agreement/types.ts'
import { Listeners, type OpenHandle, oncePerMicrotask } from '../../host/index.ts'
import type { OpenProposal } from './api.ts'
import type { Claims } from './claims.ts'
import { toPublicProposal } from './decisions.ts'
import { isPrivilegedKey } from './keys.ts'
import type { RunningMember } from './member.ts'

/** The application's function that decides whether to vote for a proposal. */
type Approve = (proposal: OpenProposal) => boolean | Promise<boolean>

interface ApprovalRequest {
  readonly proposal: SignedProposal
  /** Controls the `signal` that `approve` gets with the proposal. */
  readonly controller: AbortController
  isAnswered: boolean
}

export class ApprovalRequests {
  readonly #member: RunningMember
  readonly #claims: Claims
  /**
   * The `approve` functions of the open handles. If one throws, that counts as a refusal, and the
   * error is reported just as if an event listener had thrown it.
   */
  readonly #approvers = new Listeners<{ approve: Approve }>('agreement', ['approve'])
  /** Keyed by proposal id. */
  readonly #requests = new Map<string, ApprovalRequest>()
  /**
   * How we answer the proposals of other members.
   *
   * - `abstain`: no handle has opened yet.
   * - `ordinary-only`: no handle has had an `approve` function. We refuse keys that give or take
   *   power, or a single member could ban the others. We approve the rest, unless the agreement
   *   carries a DAG. Its application expects no keys, and each one would be stored for good.
   * - `ask-application`: we call the `approve` functions, and abstain while there are none. We
   *   never go back, or closing the handle of a confirmation dialog would approve every value.
   */
  #policy: 'abstain' | 'ordinary-only' | 'ask-application' = 'abstain'
  #isClosed = false
  /** Several changes of the handles in one go cause only one restart, in a microtask. */
  readonly #scheduleRestart = oncePerMicrotask(() => this.#restartUnanswered())

  constructor(member: RunningMember, claims: Claims) {
    this.#member = member
    this.#claims = claims
  }

  /** Finds out whether we approve a proposal, and passes the answer to the member. */
  async request(proposal: SignedProposal): Promise<void> {
    this.abortObsolete()

    if (this.#isApprovedAutomatically(proposal)) {
      return this.#member.dispatch({ kind: 'approved', proposalId: proposal.id })
    }

    if (this.#requests.has(proposal.id)) {
      return
    }

    const request: ApprovalRequest = {
      proposal,
      controller: new AbortController(),
      isAnswered: false,
    }
    const { signal } = request.controller
    this.#requests.set(proposal.id, request)

    const answers = await Promise.all(this.#collectAnswers(proposal, signal))
    const isAbstaining = answers.length === 0
    if (signal.aborted || isAbstaining) {
      return
    }

    request.isAnswered = true

    const isApproved = answers.every((answer) => answer === true)
    this.#member.dispatch({ kind: isApproved ? 'approved' : 'refused', proposalId: proposal.id })
  }

  /**
   * Called for each new handle. Its `approve` function, if any, is used until the handle closes.
   */
  addHandle(handle: Pick<OpenHandle, 'addCleanup'>, approve: Approve | undefined): void {
    if (approve === undefined) {
      if (this.#policy === 'abstain') {
        this.#policy = 'ordinary-only'
        this.#scheduleRestart()
      }
      return
    }

    this.#policy = 'ask-application'
    this.#scheduleRestart()

    const removeApprover = this.#approvers.add('approve', approve)
    handle.addCleanup(removeApprover)
    handle.addCleanup(this.#scheduleRestart)
  }

  /** Aborts the requests whose answers are no longer needed. */
  abortObsolete(): void {
    for (const [id, request] of this.#requests) {
      const { canVote, ledger } = this.#member
      const isNeeded = !this.#isClosed && canVote && ledger.open.has(id)

      if (!isNeeded) {
        this.#abort(request)
      }
    }
  }

  close(): void {
    this.#isClosed = true
    this.abortObsolete()
  }

  /** Asks again, because the policy or the set of `approve` functions has changed. */
  #restartUnanswered(): void {
    const unanswered = [...this.#requests.values()].filter(({ isAnswered }) => !isAnswered)

    for (const request of unanswered) {
      this.#abort(request)
      void this.request(request.proposal)
    }
  }

  #abort({ proposal, controller }: ApprovalRequest): void {
    this.#requests.delete(proposal.id)
    controller.abort()
  }

  /**
   * Three kinds of proposal are approved without asking the application: our own, housekeeping
   * (moving a vote to another device, or withdrawing a proposal), and the member list of a network,
   * which only the edge proposes. In a room, the edge's proposals get no such trust, because the
   * edge could be posing as a member.
   */
  #isApprovedAutomatically({ proposer, key }: SignedProposal): boolean {
    const { self, ledger } = this.#member
    const isNetworkMemberList = ledger.isNetworkWide && key === 'members'

    return proposer === self || isNetworkMemberList || isHousekeepingKey(key)
  }

  /** Returns each answer, or a promise of it. The list is empty if nobody is there to answer. */
  #collectAnswers(proposal: SignedProposal, signal: AbortSignal): readonly unknown[] {
    if (this.#policy === 'ordinary-only') {
      const isPrivileged = isPrivilegedKey(proposal.key, this.#member.ledger)
      return [!isPrivileged && !this.#claims.isUsedByFeature]
    }

    return this.#approvers.emit('approve', { ...toPublicProposal(proposal), signal })
  }
}
