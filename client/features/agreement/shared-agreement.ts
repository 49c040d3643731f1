// An agreement that this client has open: a numbered log of decisions on which some of its members,
// the *validators*, vote. Each decision sets the value of a key. All handles for one room share it.
//
// This class connects the parts. It passes the messages from the edge (edge-connection.ts) and from
// peers to `RunningMember` (member.ts), which votes, and turns its reports into events.
// proposals.ts submits our proposals, and approvals.ts answers those of other members.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { concat } from '../../../protocol/core/base/formats/bytes.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { isFeatureKey, kindOfKey } from '../../../protocol/features/agreement/keys.ts'
import type { Ledger } from '../../../protocol/features/agreement/ledger.ts'
import { EDGE, type SignedProposal, STORAGE } from '../../../protocol/features/agreement/types.ts'
import {
  asLoadError,
  type Endpoint,
  type FeatureHost,
  getLinks,
  lockLostError,
  type OpenHandle,
  type Resource,
} from '../../host/index.ts'
import { type AgreementAccess, createAccess } from './access.ts'
import type { AgreementEvents, AgreementOptions, Decision } from './api.ts'
import { ApprovalRequests } from './approvals.ts'
import { Claims } from './claims.ts'
import { toDecision, toPublicProposal } from './decisions.ts'
import { isThisDevice } from './device-names.ts'
import { type Callers, EdgeConnection } from './edge-connection.ts'
import {
  conflictingOffersError,
  forgedStateError,
  fragileError,
  fullError,
  haltedError,
  reportProblem,
} from './errors.ts'
import { differentAgreementError, hasExpectedFounders } from './founding.ts'
import { type MemberReport, RunningMember } from './member.ts'
import { type AgreementMethods, createSharedMethods } from './methods.ts'
import { Proposals } from './proposals.ts'
import { getRouter } from './router.ts'
import { endpointsWithSendRight, type Scope } from './scope.ts'

export class SharedAgreement {
  /** What the application uses through its handles, and what other features use. */
  readonly methods: AgreementMethods
  readonly access: AgreementAccess
  readonly #host: FeatureHost
  /** The room or network that the agreement belongs to. */
  readonly #scope: Scope
  /** Carries our state and events to all handles, and closes them when it ends. */
  readonly #resource: Resource<AgreementEvents>
  readonly #edge: EdgeConnection
  readonly #localMember: RunningMember
  /** The current members (its `epoch`) and open proposals. */
  readonly #ledger: Ledger
  readonly #proposals: Proposals
  readonly #approvals: ApprovalRequests
  /**
   * Another feature, such as the DAG, can *claim* keys that begin with `waypost/`. It then gets
   * their proposals and decisions, which the application never sees.
   */
  readonly #claims: Claims
  readonly #caughtUp = Promise.withResolvers<void>()
  /** The newest decision for each key. */
  readonly #newestDecisions = new Map<string, Decision>()
  /** The validators who cannot be reached at the moment. */
  #missingValidators: readonly string[] = []
  /** True while the edge is at its storage limit for this agreement. */
  #isEdgeFull = false

  /** Loads or founds the agreement, and resolves once all decisions at the edge are verified. */
  static async start(
    host: FeatureHost,
    scope: Scope,
    callers: Callers,
    resource: Resource<AgreementEvents>,
  ): Promise<SharedAgreement> {
    resource.closed.throwIfAborted()

    // The router passes messages from peers, and changes of links, to each open agreement.
    const router = getRouter(host)
    const edge = new EdgeConnection(host, scope, callers, resource)
    const founding = await edge.open()
    resource.closed.throwIfAborted()

    const agreement = new SharedAgreement(host, scope, resource, edge, founding)
    router.add(agreement, resource.closed)
    await agreement.#caughtUp.promise

    return agreement
  }

  /** `founding` is the proposal that created the agreement. Its id is the agreement's id. */
  private constructor(
    host: FeatureHost,
    scope: Scope,
    resource: Resource<AgreementEvents>,
    edge: EdgeConnection,
    founding: SignedProposal,
  ) {
    this.#host = host
    this.#scope = scope
    this.#resource = resource
    this.#edge = edge

    const member = this.#createMember(founding)
    this.#localMember = member
    this.#ledger = member.ledger
    this.#proposals = new Proposals(host, member)
    this.#claims = new Claims(member)
    this.#approvals = new ApprovalRequests(member, this.#claims)

    const proposals = this.#proposals
    this.access = createAccess(host, scope, { member, proposals, claims: this.#claims })
    this.methods = createSharedMethods(host, {
      scope,
      localMember: member,
      proposals,
      newestDecisions: this.#newestDecisions,
      missingValidators: () => this.#missingValidators,
    })

    resource.onEnd = () => this.#stop()
    edge.listen({
      onMessage: (bytes) => member.receiveFromEdge(bytes),
      onConnectionChange: () => this.#applyEdgeConnection(),
      onMismatch: (error) => this.#reportProblem(error),
    })
    this.#applyEdgeConnection()
  }

  /** Rejects unless this is the agreement that the options describe. */
  async checkExpected(options: AgreementOptions): Promise<void> {
    const { founding } = this.#ledger
    const hasExpectedId = options.id === undefined || options.id === founding.id
    if (!hasExpectedId || !(await hasExpectedFounders(this.#host, founding, options))) {
      throw differentAgreementError(this.#scope.name)
    }
  }

  /** Starts to use a new handle's `approve` function, and brings its listeners up to date. */
  addHandle(handle: OpenHandle<AgreementEvents>, approve: AgreementOptions['approve']): void {
    this.#approvals.addHandle(handle, approve)

    const decisions = [...this.#newestDecisions.values()].sort((a, b) => a.number - b.number)
    for (const decision of decisions) {
      handle.resource.emit('decision', decision)
    }

    // The handle hears of this now, and whenever a later decision makes the group fragile again.
    let wasFragile = false
    const checkFragility = () => {
      const { isFragile } = this.methods
      if (isFragile && !wasFragile) {
        reportProblem(handle, fragileError())
      }

      wasFragile = isFragile
    }

    handle.listeners.add('decision', checkFragility)
    checkFragility()
  }

  #stop(): Promise<void> {
    const closing = this.#localMember.close()
    this.#proposals.close(this.#resource.closed.reason)
    this.#approvals.close()

    return closing
  }

  // ---- who is reachable -------------------------------------------------------------------------

  /** Works out which validators are missing, and updates the state and error of the handles. */
  updateState(): void {
    const isStarting = this.#resource.instance === undefined
    if (isStarting || this.#resource.closed.aborted) {
      return
    }

    const { epoch, edgeId } = this.#ledger
    const present = this.#findPresentPeers()

    // A network's agreement lists the edge as its validator until it has real members.
    const missing = epoch.validators.filter((peer) => !present.has(peer) && peer !== edgeId)
    if (missing.join() !== this.#missingValidators.join()) {
      this.#missingValidators = missing
      this.#localMember.dispatch({ kind: 'presenceChanged', absent: missing })
    }

    const presentValidators = [...present].filter((peer) => epoch.isValidator(peer))
    const hasQuorum = presentValidators.length >= epoch.quorum
    const halted = hasQuorum ? undefined : haltedError(missing, this.#host.self.id)
    const error = asLoadError(this.#edge.disconnectCause) ?? this.#edge.quotaError ?? halted

    // An unchanged error stays the same object, so that it does not look like a new state.
    const isSameError = error?.message === this.#resource.error?.message
    const state = this.#edge.isConnected ? 'online' : 'offline'
    this.#resource.setState(state, isSameError ? this.#resource.error : error, true)
  }

  /** Returns the ids of the peers that we can reach, and our own if we can vote. */
  #findPresentPeers(): Set<string> {
    // Through the edge, every member in the room is reachable. Without it, we need a link.
    const reachable = endpointsWithSendRight(this.#scope).filter(
      (endpoint) => this.#edge.isConnected || getLinks(this.#host).find(endpoint)?.isReachable,
    )

    const present = new Set<string>(reachable.map(({ id }) => id))
    if (this.#localMember.canVote) {
      present.add(this.#host.self.id)
    }

    return present
  }

  #applyEdgeConnection(): void {
    const { quotaError } = this.#edge
    if (quotaError !== undefined) {
      this.#proposals.rejectCalls(quotaError)
    }

    this.#localMember.dispatch({ kind: 'edgeChanged', isConnected: this.#edge.isConnected })
    this.updateState()
  }

  // ---- direct links -----------------------------------------------------------------------------

  /** A message on a link begins with the id of the agreement that it is for. */
  receiveFromPeer(from: Endpoint, bytes: Uint8Array): void {
    const agreementId = toBase64url(bytes.subarray(0, SIZES.hash))
    if (agreementId !== this.#ledger.founding.id) {
      return
    }

    if (endpointsWithSendRight(this.#scope).some(({ id }) => id === from.id)) {
      this.#localMember.receiveFromPeer(from.id, bytes.subarray(SIZES.hash))
    }
  }

  #sendToPeer(to: Endpoint, bytes: Uint8Array): void {
    this.#host.peers
      .send(to, bytes, { priority: 'high', share: 'consensus', waitsForKeys: true })
      .catch((error: WaypostError) => {
        // Members come and go, and the machine resends whatever they have missed.
        if (error.code !== 'peer-unreachable') {
          this.#host.report.failure('sending to a member')(error)
        }
      })
  }

  // ---- the local member -------------------------------------------------------------------------

  #createMember(founding: SignedProposal): RunningMember {
    const agreementId = fromBase64url(founding.id) as Uint8Array

    return new RunningMember(this.#host, founding, {
      endpoints: () => this.#scope.endpoints(),
      send: (to, bytes) => {
        if (to === EDGE) {
          this.#edge.send(bytes)
        } else {
          this.#sendToPeer(to, concat([agreementId, bytes]))
        }
      },
      report: (report) => {
        if (!this.#resource.closed.aborted) {
          this.#handleReport(report)
        }
      },
      isThisDevice: (device) => isThisDevice(this.#host, device),
      onLockLost: () => void this.#resource.end(lockLostError()),
      onFailure: (cause) => {
        const error = new WaypostError('storage-failed', 'a vote could not be stored', { cause })
        void this.#resource.end(error)
      },
    })
  }

  /** Turns what the member reports into events, and into the results of pending calls. */
  #handleReport(report: MemberReport): void {
    switch (report.kind) {
      case 'requestApproval':
        return this.#requestApproval(report.proposal)

      // Too many members have refused our proposal.
      case 'withdraw':
        this.#proposals.withdraw(report.proposal).catch((error) => this.#resource.end(error))
        return

      case 'proposalLost':
        return this.#proposals.rejectCall(report.proposal, report.objection)

      case 'outcomePruned':
        return this.#proposals.rejectAsPruned(report.proposal)

      case 'stateRefused':
        return this.#reportRefusedState(report.from)

      case 'edgeStatus':
        if (report.isFull && !this.#isEdgeFull) {
          this.#reportProblem(fullError())
        }

        this.#isEdgeFull = report.isFull
        this.updateState()

        if (report.isCaughtUp) {
          this.#caughtUp.resolve()
        }
        return

      // The edge has put two different proposals to the same vote.
      case 'conflictingOffers':
        return this.#reportProblem(conflictingOffersError(report.offers[0].number))

      case 'decided': {
        const { memberChanges } = this.#localMember
        const decision = toDecision(this.#ledger.founding, memberChanges, report.certificate)
        return this.#applyDecision(decision)
      }
    }
  }

  #requestApproval(proposal: SignedProposal): void {
    if (isFeatureKey(proposal.key)) {
      this.#claims.findClaimant(proposal.key)?.requestApproval(toPublicProposal(proposal))
    } else {
      void this.#approvals.request(proposal)
    }
  }

  #applyDecision(decision: Decision): void {
    const { key } = decision
    this.#claims.findClaimant(key)?.onDecision(decision)

    const isForApplication = kindOfKey(key) !== 'withdrawn' && !isFeatureKey(key)
    if (isForApplication) {
      this.#newestDecisions.set(key, decision)
      this.#scope.applyDecision(decision, this.#ledger)
      this.updateState()
    }

    this.#proposals.resolveCall(decision)
    this.#approvals.abortObsolete()

    // The event comes last, so that its listeners see all effects of the decision.
    if (isForApplication) {
      this.#resource.emit('decision', decision)
    }
  }

  #reportRefusedState(from: string): void {
    if (from === STORAGE) {
      const cause = new Error('some are missing, so they are downloaded again')
      this.#host.report.failure("loading an agreement's decisions")(cause)
    } else if (from !== EDGE) {
      this.#host.report.dropped('forged')
    } else if (this.#resource.isReady) {
      this.#reportProblem(forgedStateError())
    } else {
      // Opening waits until we have caught up with the edge, which cannot happen now.
      void this.#resource.end(forgedStateError())
    }
  }

  #reportProblem(error: WaypostError): void {
    this.#resource.emit('problem', error)
  }
}
