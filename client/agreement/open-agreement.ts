// An agreement that this client has open. index.ts creates one for each room. It opens a socket to
// the edge, and loads the agreement from there, or founds it if there is none. It then passes the
// messages from the edge and from peers to `RunningMember` (member.ts), which votes, and turns its
// reports into events. proposals.ts submits our proposals, and approvals.ts answers other members'.
//
// The *founding record* is the signed list of first members, whose hash is the agreement's id. The
// edge sends it in the *welcome*, the first frame on the socket. *Validators* are the members who
// vote.

import { isSignedFor, roomHash } from '../../protocol/agreement/crypto/signatures.ts'
import {
  decodeProposal,
  EDGE_FRAME,
  encodeMessage,
  idBytes,
  ignoreMalformed,
  type Welcome,
} from '../../protocol/agreement/crypto/wire.ts'
import { AGREEMENT_PING_MS } from '../../protocol/agreement/limits.ts'
import { agreementObjectName, NETWORK_ROOM } from '../../protocol/agreement/settings.ts'
import { EDGE, type SignedProposal } from '../../protocol/agreement/types.ts'
import { tryDecode } from '../../protocol/core/base/basic-codecs.ts'
import { concat } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { FRAME, REFUSAL } from '../../protocol/core/wire/frame-registry.ts'
import type {
  Endpoint,
  FeatureHost,
  FeatureSocket,
  Handle,
  OpenHandle,
  Resource,
} from '../core/index.ts'
import { getLinks, lockLostError } from '../core/internals.ts'
import { type AgreementAccess, Claims, createAccess } from './access.ts'
import type { Agreement, AgreementEvents, AgreementOptions, Decision } from './api.ts'
import { ApprovalRequests } from './approvals.ts'
import { toDecision, toPublicProposal } from './decisions.ts'
import { conflictingOffersError, fullError, haltedError, openTimeoutError } from './errors.ts'
import {
  hasFirstMembers,
  isFoundedByEdge,
  signFounding,
  unexpectedAgreementError,
} from './founding.ts'
import { isFeatureKey } from './keys.ts'
import { type MemberReport, RunningMember } from './member.ts'
import { isThisDevice, resolveMembership } from './members.ts'
import { createMethods } from './methods.ts'
import { Proposals } from './proposals.ts'
import { endpointsWithSendRight, type Scope } from './scope.ts'

/** The parts that can be created only once the founding record is known. */
interface Parts {
  readonly member: RunningMember
  readonly proposals: Proposals
  readonly approvals: ApprovalRequests
  /** Other features, such as the DAG, take the application's place for the keys they claim. */
  readonly claims: Claims
}

export class OpenAgreement {
  /** The socket to the edge. */
  readonly #socket: FeatureSocket
  readonly #host: FeatureHost
  readonly #scope: Scope
  readonly #options: AgreementOptions
  readonly #opening = Promise.withResolvers<OpenAgreement>()
  readonly #resource: Resource<AgreementEvents>
  /** The newest decision for each key. */
  readonly #newestDecisions = new Map<string, Decision>()
  /** The validators who cannot be reached at the moment. */
  #missingValidators: readonly string[] = []
  /** Undefined until we have the founding record. */
  #parts: Parts | undefined
  readonly #socketEvents = new SerialQueue()
  #isConnected = false
  #isEdgeFull = false

  constructor(
    host: FeatureHost,
    scope: Scope,
    options: AgreementOptions,
    resource: Resource<AgreementEvents>,
  ) {
    this.#resource = resource
    resource.onEnd = () => this.#stop()
    resource.timeoutError = (timeoutMs = DEFAULT_TIMEOUT_MS) =>
      openTimeoutError(timeoutMs, this.#socket.cause as WaypostError | undefined)

    this.#host = host
    this.#scope = scope
    this.#options = options

    const query = scope.passwordTag === '' ? '' : `?tag=${scope.passwordTag}`
    this.#socket = host.edge.createSocket({
      path: `v1/agreements/${encodeURIComponent(scope.name)}${query}`,
      room: scope.name,
      onMessage: (bytes) => this.#receiveFromEdge(bytes),
      onLost: () => this.#enqueue(() => this.#setConnected(false)),
      onEnd: (error) => void this.#resource.end(error),
    })
  }

  // ---- life cycle -------------------------------------------------------------------------------

  /** Resolves once all decisions stored at the edge have been verified. */
  start(): Promise<OpenAgreement> {
    this.#socket.start()
    return this.#opening.promise
  }

  /** Works out which validators are missing, and updates the state and error of the handles. */
  updateState(): void {
    const member = this.#parts?.member
    if (member === undefined || this.#isClosed) {
      return
    }

    const { epoch, edge } = member.machine.ledger
    // Through the edge, every member in the room is reachable. Without it, we need a link.
    const reachable = endpointsWithSendRight(this.#scope).filter(
      (endpoint) => this.#isConnected || getLinks(this.#host).find(endpoint)?.isReachable,
    )
    const present = new Set<string>(reachable.map(({ id }) => id))
    if (member.canVote) {
      present.add(this.#host.self.id)
    }

    // A network's agreement lists the edge as its validator until it has real members.
    const missing = epoch.validators.filter((peer) => !present.has(peer) && peer !== edge)
    this.#missingValidators = missing

    const presentValidators = [...present].filter((peer) => epoch.isValidator(peer))
    const hasQuorum = presentValidators.length >= epoch.quorum
    const error = hasQuorum ? undefined : haltedError(missing, this.#host.self.id)

    // An unchanged error stays the same object, so that it does not look like a new state.
    const isSameError = error?.message === this.#resource.error?.message
    const state = this.#isConnected ? 'connected' : 'reconnecting'
    this.#resource.setState(state, isSameError ? this.#resource.error : error)
  }

  #stop(): Promise<void> | undefined {
    const closing = this.#parts?.member.close()
    this.#scope.release?.()
    this.#socket.close()
    this.#parts?.proposals.close(this.#resource.closed.reason)
    this.#parts?.approvals.close()

    return closing
  }

  get #isClosed(): boolean {
    return this.#resource.closed.aborted
  }

  // ---- the socket to the edge -------------------------------------------------------------------

  #receiveFromEdge(bytes: Uint8Array): void {
    // The edge has run out of quota. If we reconnected, we would only resend the proposal that it
    // has just refused, so we close the agreement instead.
    if (bytes[0] === FRAME.refusal && bytes[1] === REFUSAL.quota) {
      const problem = 'the edge cannot store the agreement, because a quota is used up'
      this.#resource.end(new WaypostError('quota', problem))
      return
    }

    const frame = tryDecode(EDGE_FRAME, bytes)

    // Other refusals do not decode as an `EDGE_FRAME`. We can ignore them, because the edge then
    // closes the socket with the same code.
    if (frame === undefined) {
      return
    }

    if (frame.kind === 'batch') {
      return this.#enqueue(() => this.#receiveBatch(frame.messages))
    }

    this.#socket.markAccepted(AGREEMENT_PING_MS, frame.pass)
    this.#enqueue(() => this.#receiveWelcome(frame))
  }

  /** Founds the agreement if the edge has none. Otherwise checks that it is the one we expect. */
  async #receiveWelcome(welcome: Welcome): Promise<void> {
    const { suite, self } = this.#host
    const { name, passwordTag } = this.#scope
    const hashedRoom = await roomHash(
      suite.hash,
      agreementObjectName(self.network, name, passwordTag),
    )
    const expectedId = this.#parts?.member.machine.ledger.founding.id ?? this.#options.id

    const isFounded = welcome.founding.length > 0
    if (!isFounded && expectedId === undefined) {
      return this.#sendFounding(hashedRoom, welcome.edge)
    }

    const founding = await decodeProposal(suite.hash, welcome.founding).catch(ignoreMalformed)
    const hasExpectedId = expectedId === undefined || founding?.id === expectedId

    if (founding && hasExpectedId && (await this.#isValidFounding(founding, hashedRoom))) {
      if (!this.#isClosed) {
        this.#parts ??= this.#createParts(founding)
      }

      return this.#setConnected(true)
    }

    // The edge has presented the wrong founding record, or none. If we are still opening,
    // `openAgreement` rejects. If the agreement is already open, the edge has lost or replaced the
    // record, so we stop using the edge, report the problem, and carry on over direct links.
    const error = unexpectedAgreementError(founding ? 'a different' : 'no', name)
    if (this.#parts === undefined) {
      throw error
    }

    this.#setConnected(false)
    this.#resource.emit('problem', error, [])
  }

  /**
   * Several peers may try to found the agreement at once. The edge keeps the first record that it
   * receives, and answers with a second welcome that holds it.
   */
  async #sendFounding(hashedRoom: string, edgeId: string): Promise<void> {
    const { members = [this.#host.self.id], validators } = this.#options
    const endpoints = this.#scope.endpoints()
    const membership = await resolveMembership(this.#host, { members, validators }, endpoints)
    const proposal = await signFounding(this.#host, { roomHash: hashedRoom, edgeId }, membership)

    this.#socket.send(encodeMessage({ kind: 'proposal', proposal }))
  }

  async #isValidFounding(founding: SignedProposal, hashedRoom: string): Promise<boolean> {
    return (
      founding.key === 'founding' &&
      (await hasFirstMembers(this.#host, founding, this.#options)) &&
      // The edge founds the network's agreement, and must not found any other.
      isFoundedByEdge(founding) === (this.#scope.name === NETWORK_ROOM) &&
      isSignedFor(this.#host.suite, hashedRoom, founding)
    )
  }

  #receiveBatch(messages: readonly Uint8Array[]): void {
    if (this.#isConnected) {
      for (const bytes of messages) {
        this.#parts?.member.receiveFromEdge(bytes)
      }
    }
  }

  #setConnected(isConnected: boolean): void {
    this.#isConnected = isConnected
    this.#parts?.member.dispatch({ kind: 'edgeChanged', isConnected })
    this.updateState()
  }

  /**
   * Handles the socket's events strictly in order, even though checking a welcome is asynchronous.
   */
  #enqueue(task: () => unknown): void {
    void this.#socketEvents.run(async () => {
      if (this.#isClosed) {
        return
      }

      try {
        await task()
      } catch (error) {
        await this.#resource.end(error as WaypostError)
      }
    })
  }

  // ---- direct links -----------------------------------------------------------------------------

  /** Handles a message from a link. It begins with the id of the agreement that it is for. */
  receive(from: Endpoint, bytes: Uint8Array): void {
    const member = this.#parts?.member
    const agreementId = toBase64url(bytes.subarray(0, SIZES.hash))
    if (agreementId !== member?.machine.ledger.founding.id) {
      return
    }

    if (endpointsWithSendRight(this.#scope).some(({ id }) => id === from.id)) {
      member.receiveFromPeer(from.id, bytes.subarray(SIZES.hash))
    }
  }

  #sendToPeer(to: Endpoint, bytes: Uint8Array): void {
    this.#host.peers
      .send(to, bytes, { priority: 'high', share: 'consensus', mayHandshake: true })
      .catch((error: WaypostError) => {
        // Members come and go, and the machine resends whatever they have missed.
        if (error.code !== 'peer-unreachable') {
          this.#host.report.failure('sending to a member')(error)
        }
      })
  }

  // ---- the member machine -----------------------------------------------------------------------

  #createParts(founding: SignedProposal): Parts {
    const prefix = idBytes(founding.id)
    const member = new RunningMember(this.#host, founding, {
      endpoints: () => this.#scope.endpoints(),
      send: (to, bytes) => {
        if (to === EDGE) {
          this.#socket.send(bytes)
        } else {
          this.#sendToPeer(to, concat([prefix, bytes]))
        }
      },
      report: (report) => {
        if (!this.#isClosed) {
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

    return {
      member,
      proposals: new Proposals(this.#host, member),
      approvals: new ApprovalRequests(member),
      claims: new Claims(member),
    }
  }

  /** Turns what the member machine reports into events, and into the results of pending calls. */
  #handleReport(report: MemberReport): void {
    const { member, proposals, approvals, claims } = this.#requireParts()
    const { ledger, decisions } = member.machine
    switch (report.kind) {
      case 'requestApproval':
        if (isFeatureKey(report.proposal.key)) {
          const claimant = claims.findClaimant(report.proposal.key)
          return claimant?.requestApproval(toPublicProposal(report.proposal))
        }

        void approvals.request(report.proposal)
        return

      // Too many members have refused our proposal.
      case 'withdraw':
        proposals.withdraw(report.proposal).catch((error) => this.#resource.end(error))
        return

      case 'proposalLost':
        return proposals.rejectCall(report.proposal, report.objection)

      // The edge says which decision is being voted on, and whether its storage is full.
      case 'head':
        if (report.isFull && !this.#isEdgeFull) {
          this.#resource.emit('problem', fullError(), [])
        }

        this.#isEdgeFull = report.isFull
        this.updateState()

        // We have every decision that the edge has, so opening is complete.
        if (report.number <= ledger.number) {
          this.#opening.resolve(this)
        }
        return

      // The edge has put two different proposals to the same vote.
      case 'conflictingOffers': {
        const error = conflictingOffersError(report.offers[0].number)
        this.#resource.emit('problem', error, report.offers.map(encodeMessage))
        return
      }

      case 'decided':
        return this.#applyDecision(toDecision(ledger.founding, decisions, report.certificate))
    }
  }

  #applyDecision(decision: Decision): void {
    const { member, proposals, approvals, claims } = this.#requireParts()
    claims.findClaimant(decision.key)?.onDecision(decision)

    // The application does not see withdrawals, or the decisions of other features.
    if (decision.key.startsWith('withdrawn/') || isFeatureKey(decision.key)) {
      proposals.resolveCall(decision)
      return approvals.abortObsolete()
    }

    this.#newestDecisions.set(decision.key, decision)
    this.#scope.applyDecision(decision, member.machine.ledger)
    this.updateState()

    proposals.resolveCall(decision)
    approvals.abortObsolete()
    this.#resource.emit('decision', decision)
  }

  // ---- what the application and other features call ---------------------------------------------

  /**
   * Returns the methods of one handle. Throws unless this is the agreement that the caller expects.
   */
  async createApi(
    options: AgreementOptions,
    handle: OpenHandle<AgreementEvents>,
  ): Promise<Omit<Agreement, keyof Handle>> {
    const { member, proposals, approvals } = this.#requireParts()
    const { founding } = member.machine.ledger

    const hasExpectedId = options.id === undefined || options.id === founding.id
    if (!hasExpectedId || !(await hasFirstMembers(this.#host, founding, options))) {
      throw unexpectedAgreementError('a different', this.#scope.name)
    }

    approvals.addHandle(handle, options.approve)

    return createMethods(this.#host, this.#scope, handle, {
      member,
      proposals,
      newestDecisions: this.#newestDecisions,
      missingValidators: () => this.#missingValidators,
    })
  }

  /** Returns what another feature needs in order to make decisions. */
  createFeatureAccess(): AgreementAccess {
    return createAccess(this.#host, this.#scope, this.#requireParts())
  }

  #requireParts(): Parts {
    if (this.#parts === undefined) {
      throw new TypeError('the agreement has not been founded yet')
    }

    return this.#parts
  }
}
