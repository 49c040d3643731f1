// Handles proposals on behalf of the application: validates its proposals, waits for them to be
// decided, and calls its `approve` function for the proposals of other members.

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
import { consensusCountsOf } from './consensus-counts.ts'
import type { Member } from './member.ts'

const KEY_BYTES_MAX = 255
const TIMEOUT_HINT = 'The proposal may still become final. `tally` shows who has answered.'

export type Content = Pick<Draft, 'key' | 'value'> & Partial<Draft>

export function proposalOf(vertex: Vertex): Proposal {
  const { id, key, proposer, timeMs } = vertex
  return { id, key, value: copyOfValue(vertex), proposer, time: new Date(timeMs) }
}

/**
 * Converts a certificate into the application's view of a decision. `all` holds every certificate,
 * ordered by number.
 */
export function decisionOf(
  founding: Vertex,
  all: readonly Certificate[],
  certificate: Certificate,
): Decision {
  const { number, vertex } = certificate
  const proofSince = (id: string) => {
    const changes = all.filter((each) => each.number < number && each.vertex.key === 'members')
    const at = changes.findIndex((each) => each.vertex.id === id)
    if (at < 0 && id !== founding.id) {
      throw new RangeError(
        'proofSince: expected the id of the agreement, or of an earlier `members` decision',
      )
    }

    return encodeProof(changes[at]?.vertex ?? founding, [...changes.slice(at + 1), certificate])
  }

  return {
    ...proposalOf(vertex),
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
    throw errorOf('invalid', key)
  }

  if (length > VALUE_BYTES_MAX) {
    throw new WaypostError('too-large', `the value is larger than ${VALUE_BYTES_MAX} bytes`, {
      hint: 'Store it with `dht.put`, and propose its CID.',
    })
  }
}

/** Lists the first few peers for an error message. */
export const namesOf = (peers: readonly string[]): string =>
  peers.slice(0, 3).join(', ') + (peers.length > 3 ? ` and ${peers.length - 3} more` : '')

function errorOf(objection: Objection | undefined, key: string): Error {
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
  readonly #member: Member
  /**
   * The `approve` functions of the open handles. If one throws, the error is reported just as if an
   * event listener had thrown it.
   */
  readonly #approver = new Listeners<{ approve: Required<AgreementOptions>['approve'] }>(
    'agreement',
    ['approve'],
  )
  /** Pending `propose` calls, keyed by vertex id. */
  readonly #waiting = new Map<string, PromiseWithResolvers<Decision>>()
  readonly #approvalRequests = new Map<string, AbortController>()
  readonly #withdrawn = new WeakSet<Vertex>()
  readonly #unanswered = new Set<Vertex>()
  /** Undefined until the first handle has opened. No question is answered before that. */
  #approvesByDefault: boolean | undefined
  #count = 0
  readonly #closing = new AbortController()

  constructor(host: FeatureHost, member: Member) {
    this.#host = host
    this.#member = member
  }

  /**
   * Adds a handle's `approve` function until the handle closes. Once there has been such a
   * function, we abstain while there is none, so that closing a dialog's handle does not approve
   * everything.
   */
  addHandle(handle: Pick<OpenHandle, 'own'>, approve: AgreementOptions['approve']): void {
    if (approve !== undefined || this.#approvesByDefault === undefined) {
      this.#askAgain()
    }

    this.#approvesByDefault = approve === undefined && this.#approvesByDefault !== false

    if (approve === undefined) {
      return
    }

    handle.own(this.#approver.add('approve', (proposal) => approve(proposal)))
    handle.own(this.#askAgain)
  }

  readonly #askAgain = oncePerMicrotask(() => {
    for (const vertex of [...this.#unanswered]) {
      this.#approvalRequests.get(vertex.id)?.abort()
      this.#approvalRequests.delete(vertex.id)
      void this.requestApproval(vertex)
    }
  })

  async propose(content: Content, callOptions: CallOptions): Promise<Decision> {
    const { key, value } = content
    const { ledger } = this.#member.machine

    if (this.#namesSupernodes(key) && !isPeerList(value)) {
      throw new TypeError("propose: the key 'supernodes' takes an array of peer ids")
    }

    if (this.#count >= OPEN_PROPOSALS_MAX) {
      throw new WaypostError('queue-full', `this peer already has ${this.#count} open proposals`, {
        hint: 'Wait for them to be decided before proposing more.',
      })
    }

    let id = ''
    this.#count++

    try {
      const vertex = await this.#sign(content)
      const objection = ledger.objection(vertex)
      const closed = this.#closing.signal
      closed.throwIfAborted()

      if (objection !== undefined) {
        throw errorOf(objection, key)
      }

      const decision = Promise.withResolvers<Decision>()
      id = vertex.id
      this.#waiting.set(id, decision)

      const what = `deciding '${key}'`
      const proposedAtMs = nowMs()
      const decided = await within(
        what,
        { ...callOptions, closed, late: () => this.#unfinished('timeout', vertex) },
        () => {
          this.#member.dispatch({ kind: 'propose', vertex })
          return decision.promise
        },
      )

      consensusCountsOf(this.#host).countDecision(nowMs() - proposedAtMs)
      return decided
    } finally {
      this.#count--
      this.#waiting.delete(id)
    }
  }

  async requestApproval(vertex: Vertex): Promise<void> {
    const { self, ledger } = this.#member.machine
    this.#abortApprovalRequests()

    // Besides our own proposals, only a network's member list is approved automatically. We do not
    // trust the edge's proposals in a room, where the edge could be posing as a member.
    const isNetworkList = ledger.isOfNetwork && vertex.key === 'members'
    let isApproved = true

    if (vertex.proposer !== self && !isNetworkList && !isHousekeeping(vertex.key)) {
      if (this.#approvalRequests.has(vertex.id)) {
        return
      }

      const request = new AbortController()
      this.#approvalRequests.set(vertex.id, request)
      this.#unanswered.add(vertex)
      request.signal.addEventListener('abort', () => this.#unanswered.delete(vertex))

      // Supernodes need explicit approval, or a single member could change the topology of the
      // whole network.
      const answers = this.#approvesByDefault
        ? [!this.#namesSupernodes(vertex.key)]
        : this.#approver.emit('approve', { ...proposalOf(vertex), signal: request.signal } as never)
      isApproved = (await Promise.all(answers)).every((answer) => answer === true)

      if (request.signal.aborted || answers.length === 0) {
        return
      }

      this.#unanswered.delete(vertex)
    }

    this.#member.dispatch({ kind: isApproved ? 'approved' : 'refused', vertex: vertex.id })
  }

  async withdraw(vertex: Vertex): Promise<void> {
    const key = withdrawalKey(vertex)

    // More refusals may arrive while we are signing.
    if (this.#withdrawn.has(vertex)) {
      return
    }

    this.#withdrawn.add(vertex)
    this.#member.dispatch({ kind: 'propose', vertex: await this.#sign({ key, value: null }) })
  }

  decided(decision: Decision): void {
    this.#waiting.get(decision.id)?.resolve(decision)
    this.#abortApprovalRequests()
  }

  refused(vertex: Vertex, objection: Objection | undefined): void {
    const waiting = this.#waiting.get(vertex.id)
    waiting?.reject(
      objection === 'withdrawn'
        ? this.#unfinished('rejected', vertex)
        : errorOf(objection, vertex.key),
    )
  }

  close(error: WaypostError): void {
    this.#closing.abort(error)
    this.#abortApprovalRequests()
  }

  #sign(content: Content): Promise<Vertex> {
    const { founding, number } = this.#member.machine.ledger
    const draft = { agreement: founding.id, timeMs: Date.now(), seen: number - 1, ...content }
    return signVertex(this.#host.suite.hash, this.#host.self.key, draft)
  }

  #unfinished(code: 'rejected' | 'timeout', vertex: Vertex): WaypostError {
    const { machine } = this.#member
    const tally = machine.tallyOf(vertex)
    const silent = tally.missing.length > 0 ? `, with no answer from ${namesOf(tally.missing)}` : ''
    const count = `${tally.no.length} of ${machine.ledger.epoch.validators.length} members`
    const error =
      code === 'rejected'
        ? new WaypostError(code, `the proposal for '${vertex.key}' was rejected by ${count}`, {
            hint: 'See `tally`.',
          })
        : new WaypostError(code, `the vote on '${vertex.key}' did not finish in time${silent}`, {
            hint: TIMEOUT_HINT,
          })

    return Object.assign(error, { tally })
  }

  #namesSupernodes(key: string): boolean {
    return key === 'supernodes' && this.#member.machine.ledger.isOfNetwork
  }

  #abortApprovalRequests(): void {
    for (const [id, request] of this.#approvalRequests) {
      const { canVote, machine } = this.#member
      if (!this.#closing.signal.aborted && canVote && machine.ledger.open.has(id)) {
        continue
      }

      this.#approvalRequests.delete(id)
      request.abort()
    }
  }
}
