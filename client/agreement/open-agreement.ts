// An agreement that this client has open. index.ts creates one for each room. It opens a socket to
// the edge, and loads the agreement from there, or founds it if there is none. It then passes the
// messages from the edge and from peers to `RunningMember` (member.ts), which votes, and turns its
// reports into events. `Proposals` (proposals.ts) tracks the calls that await a decision.
//
// The *founding record* is the signed list of first members, whose hash is the agreement's id. The
// edge sends it in the *welcome*, the first frame on the socket. *Validators* are the members who
// vote.

import { isSignedFor, roomHash } from '../../protocol/agreement/crypto/signatures.ts'
import {
  decodeVertex,
  EDGE_FRAME,
  encodeMessage,
  idBytes,
  type Welcome,
} from '../../protocol/agreement/crypto/wire.ts'
import { AGREEMENT_PING_MS } from '../../protocol/agreement/limits.ts'
import { agreementObjectName, NETWORK_ROOM } from '../../protocol/agreement/settings.ts'
import { EDGE, type Vertex } from '../../protocol/agreement/types.ts'
import { tryDecode } from '../../protocol/core/base/basic-codecs.ts'
import { concat } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { lacks } from '../../protocol/core/room/client/roster.ts'
import { DENIED, FRAME, REFUSAL } from '../../protocol/core/wire/frame-registry.ts'
import {
  type CallOptions,
  checkOptions,
  type Endpoint,
  type FeatureHost,
  type FeatureSocket,
  type Handle,
  type OpenHandle,
  type Resource,
} from '../core/index.ts'
import { getLinks, lockLostError } from '../core/internals.ts'
import type { Agreement, AgreementEvents, AgreementOptions, Decision, Proposal } from './api.ts'
import {
  hasFirstMembers,
  isFoundedByEdge,
  signFounding,
  unexpectedAgreementError,
} from './founding.ts'
import { type MemberReport, RunningMember } from './member.ts'
import { checkMembership, isThisDevice, resolveMembership } from './members.ts'
import {
  checkProposal,
  formatPeers,
  isFeatureKey,
  type ProposalContent,
  Proposals,
  toDecision,
  toProposal,
} from './proposals.ts'
import type { Scope } from './scope.ts'

/**
 * Another feature, such as the DAG, that makes its own decisions under a reserved key. It takes the
 * application's place for that key, and is asked to approve every proposal, including its own.
 */
export interface Claimant {
  /** The agreement needs the feature's approval of this proposal. */
  asked(proposal: Proposal): void
  decided(decision: Decision): void
}

/** The parts that can be created only once the founding record is known. */
interface Parts {
  readonly member: RunningMember
  readonly proposals: Proposals
}

export class OpenAgreement {
  readonly edge: FeatureSocket
  readonly #host: FeatureHost
  readonly #scope: Scope
  readonly #options: AgreementOptions
  readonly #opening = Promise.withResolvers<OpenAgreement>()
  readonly #resource: Resource<AgreementEvents>
  /** The newest decision for each key. */
  readonly #newestDecisions = new Map<string, Decision>()
  readonly #claimants = new Map<string, Claimant>()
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
    this.#host = host
    this.#scope = scope
    this.#options = options

    const query = scope.tag === '' ? '' : `?tag=${scope.tag}`
    this.edge = host.edge.createSocket({
      path: `v1/agreements/${encodeURIComponent(scope.name)}${query}`,
      room: scope.name,
      received: (bytes) => this.#receiveFromEdge(bytes),
      lost: () => this.#enqueue(() => this.#setConnected(false)),
      ended: (error) => void this.#resource.end(error),
    })
  }

  // ---- life cycle -------------------------------------------------------------------------------

  /** Resolves once all decisions stored at the edge have been verified. */
  start(): Promise<OpenAgreement> {
    this.edge.start()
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
    const reachable = this.#endpointsWithSendRight.filter(
      (endpoint) => this.#isConnected || getLinks(this.#host).find(endpoint)?.isReachable,
    )
    const present = new Set<string>(reachable.map(({ id }) => id))
    if (member.canVote) {
      present.add(this.#host.self.id)
    }

    // A network's agreement lists the edge as its validator until it has real members.
    member.missing = epoch.validators.filter((peer) => !present.has(peer) && peer !== edge)

    const hasQuorum = [...present].filter((peer) => epoch.isValidator(peer)).length >= epoch.quorum
    const error = hasQuorum ? undefined : haltedError(member)

    // An unchanged error stays the same object, so that it does not look like a new state.
    const isSameError = error?.message === this.#resource.error?.message
    const state = this.#isConnected ? 'connected' : 'reconnecting'
    this.#resource.setState(state, isSameError ? this.#resource.error : error)
  }

  #stop(): Promise<void> | undefined {
    const closing = this.#parts?.member.close()
    this.#scope.release?.()
    this.edge.close()
    this.#parts?.proposals.close(this.#resource.closed.reason)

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

    this.edge.accepted(AGREEMENT_PING_MS, frame.pass)
    this.#enqueue(() => this.#receiveWelcome(frame))
  }

  /** Founds the agreement if the edge has none. Otherwise checks that it is the one we expect. */
  async #receiveWelcome(welcome: Welcome): Promise<void> {
    const { suite, self } = this.#host
    const { name, tag } = this.#scope
    const room = await roomHash(suite.hash, agreementObjectName(self.network, name, tag))
    const expectedId = this.#parts?.member.machine.ledger.founding.id ?? this.#options.id

    const isFounded = welcome.founding.length > 0
    if (!isFounded && expectedId === undefined) {
      const { members = [self.id], validators } = this.#options
      const endpoints = this.#scope.endpoints()
      const list = await resolveMembership(this.#host, { members, validators }, endpoints)
      const vertex = await signFounding(this.#host, { room, edge: welcome.edge }, list)

      // Several peers may try to found the agreement at once. The edge keeps the first record that
      // it receives, and answers with a second welcome that holds it.
      return this.edge.send(encodeMessage({ kind: 'proposal', vertex }))
    }

    const founding = await decodeVertex(suite.hash, welcome.founding).catch(() => undefined)
    const isExpected =
      founding?.key === 'founding' &&
      (expectedId === undefined || founding.id === expectedId) &&
      (await hasFirstMembers(this.#host, founding, this.#options)) &&
      // The edge founds the network's agreement, and must not found any other.
      isFoundedByEdge(founding) === (name === NETWORK_ROOM) &&
      (await isSignedFor(suite, room, founding))

    if (isExpected) {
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

  #receiveBatch(messages: readonly Uint8Array[]): void {
    if (this.#isConnected) {
      for (const bytes of messages) {
        this.#parts?.member.receive(EDGE, bytes)
      }
    }
  }

  #setConnected(isConnected: boolean): void {
    this.#isConnected = isConnected
    this.#parts?.member.dispatch({ kind: 'edge', isConnected })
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

    if (this.#endpointsWithSendRight.some(({ id }) => id === from.id)) {
      member.receive(from.id, bytes.subarray(SIZES.hash))
    }
  }

  #sendToPeer(to: Endpoint, bytes: Uint8Array): void {
    // A failed send is harmless, because the machine resends whatever gets lost.
    this.#host.peers
      .send(to, bytes, { priority: 'high', share: 'consensus', mayHandshake: true })
      .catch(() => {})
  }

  /** Users without the `send` right receive the decisions, but do not vote. */
  get #endpointsWithSendRight(): readonly Endpoint[] {
    return this.#scope.endpoints().filter((endpoint) => !lacks(endpoint, DENIED.send))
  }

  // ---- the member machine -----------------------------------------------------------------------

  #createParts(founding: Vertex): Parts {
    const prefix = idBytes(founding.id)
    const member = new RunningMember(this.#host, founding, {
      endpoints: () => this.#scope.endpoints(),
      send: (to, bytes) => {
        if (to === EDGE) {
          this.edge.send(bytes)
        } else {
          this.#sendToPeer(to, concat([prefix, bytes]))
        }
      },
      report: (report) => {
        if (!this.#isClosed) {
          this.#handleReport(member, proposals, report)
        }
      },
      isThisDevice: (device) => isThisDevice(this.#host, device),
      lostLock: () => void this.#resource.end(lockLostError()),
      failed: (cause) => {
        const error = new WaypostError('storage-failed', 'a vote could not be stored', { cause })
        void this.#resource.end(error)
      },
    })

    const proposals = new Proposals(this.#host, member)
    return { member, proposals }
  }

  /** Turns what the member machine reports into events, and into the results of pending calls. */
  #handleReport(member: RunningMember, proposals: Proposals, report: MemberReport): void {
    const { ledger, decisions } = member.machine
    switch (report.kind) {
      case 'requestApproval':
        if (isFeatureKey(report.vertex.key)) {
          return this.#claimants.get(report.vertex.key)?.asked(toProposal(report.vertex))
        }

        proposals.requestApproval(report.vertex)
        return

      case 'withdraw':
        proposals.withdraw(report.vertex).catch((error) => this.#resource.end(error))
        return

      case 'closed':
        return proposals.refused(report.vertex, report.objection)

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

      case 'accuse': {
        const problem = `the edge signed two offers for decision ${report.offers[0].number}`
        const error = new WaypostError('unverified', problem, {
          hint: 'Decisions are still safe. Report this to the operator of the edge.',
        })
        this.#resource.emit('problem', error, report.offers.map(encodeMessage))
        return
      }

      case 'decided': {
        const decision = toDecision(ledger.founding, decisions, report.certificate)
        this.#claimants.get(decision.key)?.decided(decision)

        // The application does not see withdrawals, or the decisions of other features.
        if (decision.key.startsWith('withdrawn/') || isFeatureKey(decision.key)) {
          return proposals.decided(decision)
        }

        this.#newestDecisions.set(decision.key, decision)
        this.#scope.enforce(decision, ledger)
        this.updateState()
        proposals.decided(decision)
        this.#resource.emit('decision', decision)
      }
    }
  }

  // ---- what the application and other features call ---------------------------------------------

  /**
   * Returns the methods of one handle. Throws unless this is the agreement that the caller expects.
   */
  async api(
    options: AgreementOptions,
    handle: OpenHandle<AgreementEvents>,
  ): Promise<Omit<Agreement, keyof Handle>> {
    const { member, proposals } = this.#parts as Parts
    const { ledger } = member.machine

    const hasExpectedId = options.id === undefined || options.id === ledger.founding.id
    if (!hasExpectedId || !(await hasFirstMembers(this.#host, ledger.founding, options))) {
      throw unexpectedAgreementError('a different', this.#scope.name)
    }

    proposals.addHandle(handle, options.approve)

    const propose = (what: string, content: ProposalContent, callOptions: CallOptions = {}) => {
      checkOptions(what, callOptions, ['timeoutMs', 'signal'])
      this.#scope.requireSend?.()
      return proposals.propose(content, callOptions)
    }

    // The edge is only a placeholder for the members of a new network, so we hide it.
    const withoutEdge = (peers: readonly string[]) =>
      peers.filter((peer) => !ledger.isNetworkWide || peer !== ledger.edge)

    return {
      id: ledger.founding.id,
      get members() {
        return withoutEdge(ledger.epoch.members)
      },
      get validators() {
        return withoutEdge(ledger.epoch.validators)
      },
      get missing() {
        return member.missing
      },
      get canVote() {
        return member.canVote
      },
      propose: async (key, value, callOptions) => {
        checkProposal(key, value)
        return propose('propose', { key, value }, callOptions)
      },
      updateMembers: async (members, updateOptions = {}) => {
        checkOptions('updateMembers', updateOptions, ['validators', 'timeoutMs', 'signal'])
        const { validators, ...callOptions } = updateOptions
        checkMembership('updateMembers', { members, validators })

        // A proposal records the newest decision that its proposer had seen. We read that number
        // before the asynchronous lookups, so that if another member list is decided meanwhile,
        // ours is refused as a conflict instead of overwriting it.
        const seen = ledger.number - 1
        const endpoints = this.#scope.endpoints()
        const list = await resolveMembership(this.#host, { members, validators }, endpoints, ledger)

        const decision = propose('updateMembers', { key: 'members', seen, ...list }, callOptions)
        return decision as Promise<Decision<string[]>>
      },
      moveVoteHere: async (callOptions) => {
        const { id, connectionId } = this.#host.self
        if (!member.canVote) {
          await propose('moveVoteHere', { key: `device/${id}`, value: connectionId }, callOptions)
        }
      },
      get: (key) => this.#newestDecisions.get(key),
    }
  }

  /** Returns what another feature needs in order to make decisions. See access.ts. */
  access() {
    const { member, proposals } = this.#parts as Parts
    const { ledger, decisions } = member.machine
    const isMember = (peer: string) => ledger.epoch.isMember(peer) && !ledger.isBanned(peer)

    return {
      ...this.#scope,
      waypost: this.#host.waypost,
      id: ledger.founding.id,
      members: () => ledger.epoch.members.filter(isMember),
      validators: () => ledger.epoch.validators.filter(isMember),
      /** The other endpoints of those members that are in the room and may send. */
      peers: () => this.#endpointsWithSendRight.filter(({ id }) => isMember(id)),
      isVoting: () => member.isVoting,
      isOpen: (id: string) => ledger.open.has(id),
      approve: (id: string) => member.dispatch({ kind: 'approved', vertex: id }),
      propose: (key: string, value: unknown, signal: AbortSignal) =>
        proposals.propose({ key, value }, { signal, timeoutMs: Infinity }),
      /**
       * Reports the key's past decisions and open proposals, and then new ones until the signal
       * aborts.
       */
      claim: (key: string, signal: AbortSignal, claimant: Claimant) => {
        signal.throwIfAborted()
        this.#claimants.set(key, claimant)
        signal.addEventListener('abort', () => this.#claimants.delete(key))

        for (const certificate of decisions) {
          if (certificate.vertex.key === key) {
            claimant.decided(toDecision(ledger.founding, decisions, certificate))
          }
        }

        for (const vertex of ledger.open.values()) {
          if (vertex.key === key && member.isVoting) {
            claimant.asked(toProposal(vertex))
          }
        }
      },
    }
  }
}

function haltedError({ missing, machine }: RunningMember): WaypostError {
  const reason =
    missing.length > 0
      ? `these members are missing: ${formatPeers(missing)}`
      : 'it has no members yet'
  const hint = missing.includes(machine.self)
    ? "This member's vote is on another device. Open the agreement there, or call `moveVoteHere()` while enough others are online."
    : 'Voting resumes when more than two thirds of the validators are back.'

  return new WaypostError('too-few-peers', `the agreement has halted, because ${reason}`, { hint })
}

function fullError(): WaypostError {
  const problem = 'the edge has reached its storage limit for this agreement'
  return new WaypostError('too-large', problem, {
    hint: 'Continue in the agreement of a new room. Until then, the validators decide over their own links.',
  })
}
