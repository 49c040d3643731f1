// Runs the member machine (protocol/features/agreement/member), which follows an agreement's
// decisions and votes on proposals. This class verifies incoming messages for the machine, signs
// its votes, and stores its state. Each of those steps must finish before the next begins, so they
// run as tasks in one queue. In particular, a vote is sent only once it is in the stored *voting
// record*, which keeps us from contradicting it after a reload. A *certificate* holds the votes of
// a decision.
//
// Several tabs and devices can share one identity, but only one of them may sign its votes. The
// agreement names the device, and among that device's tabs a lock in storage, the *tab lock*, picks
// one. The others only follow the decisions.

import { tryDecode } from '../../../protocol/core/base/formats/basic-codecs.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { checkMessage, signBallot } from '../../../protocol/features/agreement/crypto/signatures.ts'
import { encodeMessage, MESSAGE } from '../../../protocol/features/agreement/crypto/wire.ts'
import { Ledger } from '../../../protocol/features/agreement/ledger.ts'
import { AGREEMENT_FRAME_BYTES_MAX } from '../../../protocol/features/agreement/limits.ts'
import type { AnswerCounts } from '../../../protocol/features/agreement/member/answers.ts'
import { MemberMachine } from '../../../protocol/features/agreement/member/machine.ts'
import type {
  MemberEffect,
  MemberInput,
} from '../../../protocol/features/agreement/member/types.ts'
import {
  type Ballot,
  type Certificate,
  EDGE,
  EVERYONE,
  type Message,
  type SignedProposal,
  VALIDATORS,
} from '../../../protocol/features/agreement/types.ts'
import { type Alarm, type Endpoint, type FeatureHost, nowMs, setAlarm } from '../../host/index.ts'
import { Participation } from './consensus-counts.ts'
import { MemberStore } from './member-store.ts'
import { UnverifiedFrames } from './unverified-frames.ts'
import { VotingDevice } from './voting-device.ts'

/** What the member passes on to its owner. */
export type MemberReport =
  | Exclude<
      MemberEffect,
      { kind: 'send' | 'vote' | 'saveRecord' | 'saveRefusal' | 'saveDecisions' }
    >
  /**
   * The edge has answered our request for decisions. We are caught up if it has no further ones.
   */
  | { readonly kind: 'edgeStatus'; readonly isCaughtUp: boolean; readonly isFull: boolean }

export interface MemberOwner {
  /** The other endpoints in the room. */
  endpoints(): readonly Endpoint[]
  send(to: Endpoint | typeof EDGE, bytes: Uint8Array): void
  report(report: MemberReport): void
  /** Resolves to true if a name from `Ledger.votingDevice` refers to this device. */
  isThisDevice(device: string): Promise<boolean>
  /** A task failed, most likely a storage write. The member has stopped voting. */
  onFailure(cause: unknown): void
  /** The browser has taken the tab lock away, so another tab may have voted since. */
  onLockLost(): void
}

export class RunningMember {
  /** Our own peer id. */
  readonly self: string
  /** The agreement's current members (its `epoch`), open proposals and rules. */
  readonly ledger: Ledger
  readonly #machine: MemberMachine
  readonly #host: FeatureHost
  readonly #owner: MemberOwner
  readonly #store: MemberStore
  /** Counts our votes, for the metrics that the client reports to the edge. */
  readonly #participation: Participation
  readonly #votingDevice: VotingDevice
  /** Limits how many frames from each peer may wait in the queue. */
  readonly #unverifiedFrames = new UnverifiedFrames()
  readonly #queue = new SerialQueue()
  #alarm: Alarm | undefined
  /** Set once this tab holds the tab lock. */
  #releaseTabLock: (() => void) | undefined
  /** True once the member has been closed, or a task has failed. No further task runs. */
  #isStopped = false

  /** `founding` is the proposal that started the agreement. */
  constructor(host: FeatureHost, founding: SignedProposal, owner: MemberOwner) {
    this.#host = host
    this.#owner = owner
    this.#store = new MemberStore(host, founding.id)
    this.#participation = new Participation(host)
    this.self = host.self.id
    this.ledger = new Ledger(founding)
    this.#machine = new MemberMachine(this.self, this.ledger, Math.random)
    this.#votingDevice = new VotingDevice(this.#machine, (name) => owner.isThisDevice(name))

    this.#enqueue(async () => {
      await this.#votingDevice.check()
      await this.#loadDecisions()
    })
    this.#store
      .acquireTabLock(owner.onLockLost)
      .then((unlock) => this.#takeOver(unlock), owner.onFailure)
  }

  /** True if this device holds the member's vote. */
  get canVote(): boolean {
    return this.#votingDevice.lastChecked?.isThisDevice === true
  }

  /** True in the one tab that signs this member's votes. */
  get isVotingTab(): boolean {
    return this.canVote && this.#releaseTabLock !== undefined
  }

  /** The certificates of the decisions that have not been pruned, ordered by number. */
  get certificates(): readonly Certificate[] {
    return this.#machine.history.decisions
  }

  /** The certificates of all changes of the members. Later changes are added to this array. */
  get memberChanges(): readonly Certificate[] {
    return this.#machine.memberChanges
  }

  /** Returns how the voting members have answered one of our proposals. */
  countAnswers(proposal: SignedProposal): AnswerCounts {
    return this.#machine.countAnswers(proposal)
  }

  /** Queues an input for the machine. */
  dispatch(input: MemberInput): void {
    this.#enqueue(() => this.#runMachine(input))
  }

  /** The edge's frames are not limited, because it sends many decisions in a burst. */
  receiveFromEdge(bytes: Uint8Array): void {
    this.#enqueue(() => this.#verifyAndRun(EDGE, bytes))
  }

  receiveFromPeer(peer: string, bytes: Uint8Array): void {
    if (bytes.length > AGREEMENT_FRAME_BYTES_MAX) {
      return this.#host.report.dropped('too-large')
    }

    if (!this.#unverifiedFrames.tryAdd(peer)) {
      return this.#host.report.dropped('rate-limited')
    }

    this.#enqueue(() => {
      this.#unverifiedFrames.remove(peer)
      return this.#verifyAndRun(peer, bytes)
    })
  }

  /** Resolves once the tab lock has been released to other tabs. */
  async close(): Promise<void> {
    this.#isStopped = true
    await this.#queue.settled()
    this.#alarm?.cancel()
    this.#releaseTabLock?.()
  }

  // ---- running the machine ----------------------------------------------------------------------

  /** Runs the task after all earlier ones. Any failure stops this member for good. */
  #enqueue(task: () => Promise<void>): void {
    void this.#queue.run(async () => {
      if (this.#isStopped) {
        return
      }

      try {
        await task()
      } catch (cause) {
        this.#isStopped = true
        this.#owner.onFailure(cause)
      }
    })
  }

  async #verifyAndRun(from: string, bytes: Uint8Array): Promise<void> {
    const unverified = tryDecode(MESSAGE, bytes)
    if (unverified?.kind === 'certificate' && this.#machine.isRedundant(unverified)) {
      return
    }

    const message = await checkMessage(this.#host.suite, this.ledger, bytes, (number) =>
      this.#machine.findPageEpoch(from, number),
    )

    // Votes on an earlier or later decision are normal, so they do not count as drops. We cannot
    // verify a later decision, but it tells us that its sender is ahead.
    if (message === 'other-decision') {
      if (from !== EDGE && unverified?.kind === 'certificate' && unverified.phase === 'commit') {
        const head = { kind: 'head', number: unverified.number + 1, isFull: false } as const
        await this.#runMachine({ kind: 'message', from, message: head })
      }

      return
    }

    if (message === 'forged' && unverified?.kind === 'snapshot') {
      return this.#runMachine({ kind: 'forgedSnapshot', from })
    }

    if (message === 'malformed' || message === 'forged') {
      return this.#host.report.dropped(message)
    }

    await this.#runMachine({ kind: 'message', from, message })

    // The edge ends each response with a `head`, which says which decision it is working on.
    if (message.kind === 'head' && from === EDGE) {
      const isCaughtUp = this.ledger.nextNumber >= message.number
      if (isCaughtUp) {
        this.#participation.markCaughtUp()
      }

      this.#owner.report({ kind: 'edgeStatus', isCaughtUp, isFull: message.isFull })
    }
  }

  /** Passes an input to the machine, and performs its effects. Only a queued task calls this. */
  async #runMachine(input: MemberInput): Promise<void> {
    const deviceBefore = this.#votingDevice.nameInLedger
    for (const effect of this.#machine.receive(input, nowMs())) {
      await this.#perform(effect)
    }

    // A decision may have moved our vote to this device. If it has moved the vote away, the machine
    // has stopped voting by itself.
    if (this.#votingDevice.nameInLedger !== deviceBefore) {
      await this.#startVotingIfOurs()
    }

    this.#scheduleWake()
  }

  #scheduleWake(): void {
    const atMs = this.#machine.wakeAtMs
    if (atMs === this.#alarm?.atMs) {
      return
    }

    this.#alarm?.cancel()
    this.#alarm = atMs === undefined ? undefined : setAlarm(atMs, () => this.#wake())
  }

  #wake(): void {
    this.#alarm = undefined
    this.dispatch({ kind: 'wake' })
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #perform(effect: MemberEffect): Promise<void> | void {
    switch (effect.kind) {
      case 'send':
        return this.#send(effect.to, effect.message)

      case 'vote':
        this.#participation.recordVote(effect.ballot.number)
        return this.#vote(effect.to, effect.ballot)

      case 'saveRecord':
        return this.#store.saveVotingRecord(effect.record)

      case 'saveRefusal':
        return this.#store.saveRefusal(effect.proposal.id)

      case 'saveDecisions':
        return this.#saveDecisions(effect.added, effect.pruned)

      case 'requestApproval':
        return this.#requestApproval(effect.proposal)

      case 'decided':
        return this.#applyDecision(effect.certificate)

      default:
        return this.#owner.report(effect)
    }
  }

  async #requestApproval(proposal: SignedProposal): Promise<void> {
    // The application is not asked again about a proposal that it refused before a reload.
    if (await this.#store.hasRefused(proposal.id)) {
      this.dispatch({ kind: 'refused', proposalId: proposal.id })
    } else {
      this.#owner.report({ kind: 'requestApproval', proposal })
    }
  }

  /** `to` is a peer id, `EDGE`, `VALIDATORS` or `EVERYONE`. The last two may include ourselves. */
  #send(to: string, message: Message): void {
    if (to === EDGE) {
      return this.#owner.send(EDGE, encodeMessage(message))
    }

    const { self, ledger } = this
    const isRecipient = (peer: string) =>
      to === peer || to === EVERYONE || (to === VALIDATORS && ledger.epoch.isValidator(peer))
    const bytes = encodeMessage(message)

    for (const endpoint of this.#owner.endpoints()) {
      if (isRecipient(endpoint.id)) {
        this.#owner.send(endpoint, bytes)
      }
    }

    if (isRecipient(self)) {
      this.dispatch({ kind: 'message', from: self, message })
    }
  }

  async #vote(to: string, ballot: Ballot): Promise<void> {
    const { self } = this.#host
    const { founding, epoch } = this.ledger
    const keyAndSignature = await signBallot(self.key, founding.id, epoch, ballot)
    this.#send(to, { kind: 'vote', ...ballot, signer: self.id, keyAndSignature })
  }

  // ---- which tab votes --------------------------------------------------------------------------

  /**
   * Called once this tab has the tab lock. We may have waited a long time for it, so we load the
   * decisions that its last holder has stored.
   */
  #takeOver(unlock: () => void): void {
    if (this.#isStopped) {
      return unlock()
    }

    this.#releaseTabLock = unlock
    this.#enqueue(async () => {
      // The browser may take the lock away. The fence makes our later writes to the voting record
      // fail once another tab has taken over.
      await this.#store.fenceVotingRecord(this.#owner.onLockLost)
      await this.#loadDecisions()
      await this.#startVotingIfOurs()
    })
  }

  /** Lets the machine vote, if this is the tab that signs the member's votes. */
  async #startVotingIfOurs(): Promise<void> {
    const device = this.#votingDevice.lastChecked
    if (this.isVotingTab && device !== undefined) {
      const record = await this.#store.loadVotingRecord()
      await this.#runMachine({ kind: 'startVoting', record, device: device.name })
    }
  }

  // ---- decisions --------------------------------------------------------------------------------

  async #applyDecision(certificate: Certificate): Promise<void> {
    if (this.isVotingTab) {
      this.#participation.recordDecision(certificate.number)
    }

    await this.#votingDevice.check()
    this.#owner.report({ kind: 'decided', certificate })
  }

  async #saveDecisions(added: readonly Certificate[], pruned: readonly number[]): Promise<void> {
    if (this.#host.self.isPersistent && added.length + pruned.length > 0) {
      await this.#store.saveDecisions(added, pruned)
    }
  }

  /** Loads stored decisions, including any that another tab has stored in the meantime. */
  async #loadDecisions(): Promise<void> {
    const decisions = await this.#store.loadDecisionsAfter(this.ledger.lastNumber)
    if (decisions.length > 0) {
      await this.#runMachine({ kind: 'restore', decisions })
    }
  }
}
