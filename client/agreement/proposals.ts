// Handles proposals on behalf of the application: validates its proposals, waits for them to be
// decided, and calls its `approve` function for the proposals of other members.
//
// A *vertex* is the signed form of a proposal, and a *certificate* holds the votes that decided it.

import { signVertex } from '../../protocol/agreement/crypto/signatures.ts'
import {
  copyOfValue,
  type Draft,
  encodeProof,
  encodeValue,
} from '../../protocol/agreement/crypto/wire.ts'
import {
  isHousekeeping,
  isRuleKey,
  type Objection,
  withdrawalKey,
} from '../../protocol/agreement/ledger.ts'
import {
  OPEN_PROPOSALS_MAX,
  RULE_VALUE_BYTES_MAX,
  VALUE_BYTES_MAX,
} from '../../protocol/agreement/limits.ts'
import type { Certificate, Vertex } from '../../protocol/agreement/types.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { isPeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  type CallOptions,
  type FeatureHost,
  Listeners,
  nowMs,
  type OpenHandle,
  oncePerMicrotask,
  within,
} from '../core/index.ts'
import type { AgreementOptions, Decision, Proposal } from './api.ts'
import { getConsensusCounts } from './consensus-counts.ts'
import type { RunningMember } from './member.ts'

const KEY_BYTES_MAX = 255
/** How many peers an error message lists by their ids. */
const NAMED_PEERS_MAX = 3

/** What a caller chooses about a proposal. The other fields of the draft are filled in. */
export type ProposalContent = Pick<Draft, 'key' | 'value'> & Partial<Draft>

export function toProposal(vertex: Vertex): Proposal {
  const { id, key, proposer, timeMs } = vertex
  return { id, key, value: copyOfValue(vertex), proposer, time: new Date(timeMs) }
}

/**
 * Converts a certificate into the application's view of a decision. `history` holds every
 * certificate, ordered by number.
 */
export function toDecision(
  founding: Vertex,
  history: readonly Certificate[],
  certificate: Certificate,
): Decision {
  const { number, vertex } = certificate

  const proofSince = (id: string) => {
    const memberChanges = history.filter(
      (earlier) => earlier.number < number && earlier.vertex.key === 'members',
    )
    const index = memberChanges.findIndex((change) => change.vertex.id === id)
    if (index < 0 && id !== founding.id) {
      throw new RangeError(
        'proofSince: expected the id of the agreement, or of an earlier `members` decision',
      )
    }

    // A verifier trusts only the *anchor*, which is the member list with the given id. The proof
    // has one certificate for each later change of members, so that the verifier can follow who was
    // entitled to vote.
    const anchor = memberChanges[index]?.vertex ?? founding
    return encodeProof(anchor, [...memberChanges.slice(index + 1), certificate])
  }

  return {
    ...toProposal(vertex),
    number,
    proofSince,
    get proof() {
      return proofSince(founding.id)
    },
  }
}

export const isPeerList = (value: unknown): value is string[] =>
  Array.isArray(value) && value.every(isPeerId)

/** Returns true if the key is reserved for another feature. See access.ts. */
export const isFeatureKey = (key: string): boolean => key.startsWith('waypost/')

export function checkProposal(key: string, value: unknown): void {
  if (typeof key !== 'string') {
    throw new TypeError('propose: the key must be a string')
  }

  if (key === '' || !key.isWellFormed() || utf8(key).length > KEY_BYTES_MAX) {
    throw new RangeError(`propose: the key must be text of 1 to ${KEY_BYTES_MAX} bytes`)
  }

  if (key === 'members' || key === 'founding') {
    throw new RangeError(`propose: the key '${key}' is reserved; use updateMembers()`)
  }

  if (isHousekeeping(key) || isFeatureKey(key)) {
    throw new RangeError(
      "propose: keys that begin with 'device/', 'withdrawn/' or 'waypost/' are reserved",
    )
  }

  const { length } = encodeValue(key, value)
  if (isRuleKey(key) && length > RULE_VALUE_BYTES_MAX) {
    throw objectionError('invalid', key)
  }

  if (length > VALUE_BYTES_MAX) {
    throw new WaypostError('too-large', `the value is larger than ${VALUE_BYTES_MAX} bytes`, {
      hint: 'Store it with `dht.put`, and propose its CID.',
    })
  }
}

/** Lists the first few peers for an error message. */
export function formatPeers(peers: readonly string[]): string {
  const named = peers.slice(0, NAMED_PEERS_MAX).join(', ')
  const others = peers.length - NAMED_PEERS_MAX

  return others > 0 ? `${named} and ${others} more` : named
}

function objectionError(objection: Objection | undefined, key: string): Error {
  const refused = (problem: string, hint: string) =>
    new WaypostError('not-allowed', problem, { hint })

  if (objection === 'invalid') {
    return new TypeError(
      `propose: invalid value for '${key}'; \`owner\` takes a peer id or null, \`ban/…\` takes true or false, and \`role/<peer id>\` takes a short string or null`,
    )
  }

  if (objection === 'not-a-validator') {
    return refused(
      'only members that vote may propose',
      'Ask a validator to call `updateMembers`. Members that are not validators can append to a DAG.',
    )
  }

  if (objection === 'restricted') {
    return refused(
      `this peer may not propose '${key}'`,
      'In a room, only the owner and moderators may propose this key. In a network, only the edge proposes the members.',
    )
  }

  return new WaypostError('declined', `another proposal for '${key}' won`, {
    hint: 'Read the winning value with `get`, and propose again if necessary.',
  })
}

export class Proposals {
  readonly #host: FeatureHost
  readonly #member: RunningMember
  /**
   * The `approve` functions of the open handles. If one throws, the error is reported just as if an
   * event listener had thrown it.
   */
  readonly #approvers = new Listeners<{ approve: Required<AgreementOptions>['approve'] }>(
    'agreement',
    ['approve'],
  )
  /** Pending `propose` calls, keyed by vertex id. */
  readonly #pendingCalls = new Map<string, PromiseWithResolvers<Decision>>()
  /** Controls the `signal` that `approve` got for each proposal, keyed by vertex id. */
  readonly #approvalRequests = new Map<string, AbortController>()
  /** Our proposals whose withdrawal we have already proposed. */
  readonly #withdrawn = new WeakSet<Vertex>()
  /** The proposals that the application has neither approved nor refused yet. */
  readonly #unanswered = new Set<Vertex>()
  /**
   * Who answers the proposals of other members. Nobody does until the first handle has opened. Once
   * any handle has had an `approve` function, the default never applies again.
   */
  #answeredBy: 'nobody' | 'default' | 'application' = 'nobody'
  /** The number of `propose` calls in progress, including those that are still signing. */
  #openCount = 0
  readonly #closing = new AbortController()

  constructor(host: FeatureHost, member: RunningMember) {
    this.#host = host
    this.#member = member
  }

  /**
   * Registers a handle's `approve` function until that handle closes. If no handle has ever had
   * one, proposals are approved by default. Once a handle has had one, we abstain whenever none is
   * registered. Otherwise, closing the handle of a confirmation dialog would approve everything.
   */
  addHandle(handle: Pick<OpenHandle, 'own'>, approve: AgreementOptions['approve']): void {
    if (approve === undefined) {
      if (this.#answeredBy === 'nobody') {
        this.#repeatApprovalRequests()
        this.#answeredBy = 'default'
      }
      return
    }

    this.#repeatApprovalRequests()
    this.#answeredBy = 'application'

    handle.own(this.#approvers.add('approve', (proposal) => approve(proposal)))
    handle.own(this.#repeatApprovalRequests)
  }

  /** Starts the unanswered requests over, because the set of `approve` functions has changed. */
  readonly #repeatApprovalRequests = oncePerMicrotask(() => {
    for (const vertex of [...this.#unanswered]) {
      this.#approvalRequests.get(vertex.id)?.abort()
      this.#approvalRequests.delete(vertex.id)
      void this.requestApproval(vertex)
    }
  })

  /** Signs and submits a proposal, and resolves once it has been decided. */
  async propose(content: ProposalContent, callOptions: CallOptions): Promise<Decision> {
    const { key, value } = content
    const { ledger } = this.#member.machine

    if (this.#isSupernodesKey(key) && !isPeerList(value)) {
      throw new TypeError("propose: the key 'supernodes' takes an array of peer ids")
    }

    if (this.#openCount >= OPEN_PROPOSALS_MAX) {
      const problem = `this peer already has ${this.#openCount} open proposals`
      throw new WaypostError('queue-full', problem, {
        hint: 'Wait for them to be decided before proposing more.',
      })
    }

    let id = ''
    this.#openCount++

    try {
      const vertex = await this.#sign(content)
      const objection = ledger.objection(vertex)
      const closed = this.#closing.signal
      closed.throwIfAborted()

      if (objection !== undefined) {
        throw objectionError(objection, key)
      }

      const decision = Promise.withResolvers<Decision>()
      id = vertex.id
      this.#pendingCalls.set(id, decision)

      const proposedAtMs = nowMs()
      const limits = { ...callOptions, closed, late: () => this.#tallyError('timeout', vertex) }
      const decided = await within(`deciding '${key}'`, limits, () => {
        this.#member.dispatch({ kind: 'propose', vertex })
        return decision.promise
      })

      getConsensusCounts(this.#host).countDecision(nowMs() - proposedAtMs)
      return decided
    } finally {
      this.#openCount--
      this.#pendingCalls.delete(id)
    }
  }

  /** Finds out whether we approve a proposal, and passes the answer to the member machine. */
  async requestApproval(vertex: Vertex): Promise<void> {
    const { self, ledger } = this.#member.machine
    this.#abortObsoleteRequests()

    // Three kinds of proposal are approved without asking the application: our own, housekeeping
    // (moving a vote to another device, or withdrawing a proposal), and the member list of a
    // network, which only the edge proposes. In a room, the edge's proposals get no such trust,
    // because the edge could be posing as a member.
    const isNetworkList = ledger.isNetworkWide && vertex.key === 'members'
    if (vertex.proposer === self || isNetworkList || isHousekeeping(vertex.key)) {
      return this.#member.dispatch({ kind: 'approved', vertex: vertex.id })
    }

    if (this.#approvalRequests.has(vertex.id)) {
      return
    }

    const request = new AbortController()
    this.#approvalRequests.set(vertex.id, request)
    this.#unanswered.add(vertex)
    request.signal.addEventListener('abort', () => this.#unanswered.delete(vertex))

    // Without an `approve` function, we approve everything except a list of supernodes (the
    // preferred hubs of the network). Otherwise a single member could change the whole network's
    // topology.
    const pendingAnswers =
      this.#answeredBy === 'default'
        ? [!this.#isSupernodesKey(vertex.key)]
        : this.#approvers.emit('approve', {
            ...toProposal(vertex),
            signal: request.signal,
          } as never)

    const answers = await Promise.all(pendingAnswers)
    const isAbstaining = answers.length === 0
    if (request.signal.aborted || isAbstaining) {
      return
    }

    this.#unanswered.delete(vertex)

    const isApproved = answers.every((answer) => answer === true)
    this.#member.dispatch({ kind: isApproved ? 'approved' : 'refused', vertex: vertex.id })
  }

  /** Proposes to close one of our proposals for good, because too many members have refused it. */
  async withdraw(vertex: Vertex): Promise<void> {
    const key = withdrawalKey(vertex)

    // More refusals may arrive while we are signing.
    if (this.#withdrawn.has(vertex)) {
      return
    }

    this.#withdrawn.add(vertex)

    const withdrawal = await this.#sign({ key, value: null })
    this.#member.dispatch({ kind: 'propose', vertex: withdrawal })
  }

  decided(decision: Decision): void {
    this.#pendingCalls.get(decision.id)?.resolve(decision)
    this.#abortObsoleteRequests()
  }

  /** Rejects the call that waits for a proposal which can no longer be decided. */
  refused(vertex: Vertex, objection: Objection | undefined): void {
    const waiting = this.#pendingCalls.get(vertex.id)
    waiting?.reject(
      objection === 'withdrawn'
        ? this.#tallyError('rejected', vertex)
        : objectionError(objection, vertex.key),
    )
  }

  close(error: WaypostError): void {
    this.#closing.abort(error)
    this.#abortObsoleteRequests()
  }

  #sign(content: ProposalContent): Promise<Vertex> {
    const { founding, number } = this.#member.machine.ledger
    const draft = { agreement: founding.id, timeMs: Date.now(), seen: number - 1, ...content }
    return signVertex(this.#host.suite.hash, this.#host.self.key, draft)
  }

  /** Returns an error whose `tally` shows how the members have answered the proposal. */
  #tallyError(code: 'rejected' | 'timeout', vertex: Vertex): WaypostError {
    const { machine } = this.#member
    const tally = machine.countAnswers(vertex)

    if (code === 'rejected') {
      const count = `${tally.no.length} of ${machine.ledger.epoch.validators.length} members`
      const problem = `the proposal for '${vertex.key}' was rejected by ${count}`
      return Object.assign(new WaypostError(code, problem, { hint: 'See `tally`.' }), { tally })
    }

    const silent =
      tally.missing.length > 0 ? `, with no answer from ${formatPeers(tally.missing)}` : ''
    const problem = `the vote on '${vertex.key}' did not finish in time${silent}`
    const hint = 'The proposal may still become final. `tally` shows who has answered.'
    return Object.assign(new WaypostError(code, problem, { hint }), { tally })
  }

  #isSupernodesKey(key: string): boolean {
    return key === 'supernodes' && this.#member.machine.ledger.isNetworkWide
  }

  /** Aborts the requests whose answers are no longer needed. */
  #abortObsoleteRequests(): void {
    for (const [id, request] of this.#approvalRequests) {
      const { canVote, machine } = this.#member
      const isNeeded = !this.#closing.signal.aborted && canVote && machine.ledger.open.has(id)

      if (!isNeeded) {
        this.#approvalRequests.delete(id)
        request.abort()
      }
    }
  }
}
