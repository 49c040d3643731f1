// Answers the question whether this client votes for a proposal in an agreement. Most proposals are
// put to the `approve` functions of the application's open handles, and the answer is passed to the
// member (member.ts), which does the voting.

import { isHousekeepingKey } from '../../protocol/agreement/ledger.ts'
import type { SignedProposal } from '../../protocol/agreement/types.ts'
import { Listeners, type OpenHandle, oncePerMicrotask } from '../core/index.ts'
import type { AgreementOptions } from './api.ts'
import { toPublicProposal } from './decisions.ts'
import { isPrivilegedKey } from './keys.ts'
import type { RunningMember } from './member.ts'

export class ApprovalRequests {
  readonly #member: RunningMember
  /**
   * The `approve` functions of the open handles. If one throws, the error is reported just as if an
   * event listener had thrown it.
   */
  readonly #approvers = new Listeners<{ approve: Required<AgreementOptions>['approve'] }>(
    'agreement',
    ['approve'],
  )
  /** Controls the `signal` that `approve` got for each proposal, keyed by its id. */
  readonly #requests = new Map<string, AbortController>()
  /** The proposals that the application has neither approved nor refused yet. */
  readonly #unanswered = new Set<SignedProposal>()
  /**
   * Who answers the proposals of other members. Nobody does until the first handle has opened. Once
   * any handle has had an `approve` function, the default never applies again.
   */
  #answeredBy: 'nobody' | 'default' | 'application' = 'nobody'
  #isClosed = false

  constructor(member: RunningMember) {
    this.#member = member
  }

  /** Finds out whether we approve a proposal, and passes the answer to the member. */
  async request(proposal: SignedProposal): Promise<void> {
    this.abortObsolete()

    if (this.#isApprovedAutomatically(proposal)) {
      return this.#member.dispatch({ kind: 'approved', proposal: proposal.id })
    }

    if (this.#requests.has(proposal.id)) {
      return
    }

    const request = new AbortController()
    this.#requests.set(proposal.id, request)
    this.#unanswered.add(proposal)
    request.signal.addEventListener('abort', () => this.#unanswered.delete(proposal))

    const answers = await Promise.all(this.#collectAnswers(proposal, request.signal))
    const isAbstaining = answers.length === 0
    if (request.signal.aborted || isAbstaining) {
      return
    }

    this.#unanswered.delete(proposal)

    const isApproved = answers.every((answer) => answer === true)
    this.#member.dispatch({ kind: isApproved ? 'approved' : 'refused', proposal: proposal.id })
  }

  /**
   * Registers a handle's `approve` function until that handle closes. If no handle has ever had
   * one, the default answers. Once a handle has had one, we abstain whenever none is registered.
   * Otherwise, closing the handle of a confirmation dialog would approve every value.
   */
  addHandle(handle: Pick<OpenHandle, 'addCleanup'>, approve: AgreementOptions['approve']): void {
    if (approve === undefined) {
      if (this.#answeredBy === 'nobody') {
        this.#restartRequests()
        this.#answeredBy = 'default'
      }
      return
    }

    this.#restartRequests()
    this.#answeredBy = 'application'

    handle.addCleanup(this.#approvers.add('approve', (proposal) => approve(proposal)))
    handle.addCleanup(this.#restartRequests)
  }

  /** Starts the unanswered requests over, because the set of `approve` functions has changed. */
  readonly #restartRequests = oncePerMicrotask(() => {
    for (const proposal of [...this.#unanswered]) {
      this.#requests.get(proposal.id)?.abort()
      this.#requests.delete(proposal.id)
      void this.request(proposal)
    }
  })

  /** Aborts the requests whose answers are no longer needed. */
  abortObsolete(): void {
    for (const [id, request] of this.#requests) {
      const { canVote, machine } = this.#member
      const isNeeded = !this.#isClosed && canVote && machine.ledger.open.has(id)

      if (!isNeeded) {
        this.#requests.delete(id)
        request.abort()
      }
    }
  }

  close(): void {
    this.#isClosed = true
    this.abortObsolete()
  }

  /**
   * Three kinds of proposal are approved without asking the application: our own, housekeeping
   * (moving a vote to another device, or withdrawing a proposal), and the member list of a network,
   * which only the edge proposes. In a room, the edge's proposals get no such trust, because the
   * edge could be posing as a member.
   */
  #isApprovedAutomatically({ proposer, key }: SignedProposal): boolean {
    const { self, ledger } = this.#member.machine
    const isNetworkMemberList = ledger.isNetworkWide && key === 'members'

    return proposer === self || isNetworkMemberList || isHousekeepingKey(key)
  }

  /** Returns each answer, or a promise of it. The list is empty if nobody is there to answer. */
  #collectAnswers(proposal: SignedProposal, signal: AbortSignal): readonly unknown[] {
    // By default, we approve only ordinary values. Otherwise a single member could ban the others,
    // or make itself the only validator.
    if (this.#answeredBy === 'default') {
      return [!isPrivilegedKey(proposal.key, this.#member.machine.ledger)]
    }

    return this.#approvers.emit('approve', { ...toPublicProposal(proposal), signal } as never)
  }
}
