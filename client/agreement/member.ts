// Runs the member machine (protocol/agreement/member), which follows an agreement's decisions and
// votes on proposals. `OpenAgreement` owns this class. It verifies incoming messages for the
// machine, signs its votes, and stores its state. Those steps are asynchronous, so they run as
// tasks in one queue, which keeps them in order.
//
// A *vertex* is a signed proposal, and a *certificate* holds the votes that decided one. The
// *ledger* tracks the decisions so far, and the *validators*, which are the members who vote.
//
// Several tabs and devices can share one identity, but only one of them may sign its votes. The
// ledger names the device, and among that device's tabs a storage lock picks one. The others only
// follow the decisions.

import { checkMessage, signBallot } from '../../protocol/agreement/crypto/signatures.ts'
import { decodeMessage, encodeMessage } from '../../protocol/agreement/crypto/wire.ts'
import { Ledger } from '../../protocol/agreement/ledger.ts'
import { AGREEMENT_FRAME_BYTES_MAX } from '../../protocol/agreement/limits.ts'
import { MemberMachine } from '../../protocol/agreement/member/machine.ts'
import type {
  MemberEffect,
  MemberInput,
  VotingRecord,
} from '../../protocol/agreement/member/types.ts'
import {
  type Ballot,
  type Certificate,
  EDGE,
  EVERYONE,
  type Message,
  VALIDATORS,
  type Vertex,
} from '../../protocol/agreement/types.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import {
  type Alarm,
  type Endpoint,
  type FeatureHost,
  nowMs,
  type Storage,
  setAlarm,
  storageBelow,
} from '../core/index.ts'
import { getConsensusCounts } from './consensus-counts.ts'

/**
 * Maximum number of frames from one peer that may wait for verification in a client. Further frames
 * are dropped.
 */
const UNCHECKED_FRAMES_MAX = 64

/** The effects and messages that the member passes on to its owner. */
export type MemberReport =
  | Extract<
      MemberEffect,
      { kind: 'requestApproval' | 'withdraw' | 'decided' | 'closed' | 'accuse' }
    >
  | Extract<Message, { kind: 'head' }>

export interface MemberOwner {
  /** The other endpoints in the room. */
  endpoints(): readonly Endpoint[]
  send(to: Endpoint | typeof EDGE, bytes: Uint8Array): void
  report(report: MemberReport): void
  /** Resolves to true if the name, which comes from `Ledger.deviceOf`, refers to this device. */
  isThisDevice(device: string): Promise<boolean>
  /** A task failed, most likely a storage write. The member has stopped voting. */
  failed(cause: unknown): void
  /** The browser has taken the voting lock away, so another tab may have voted since. */
  lostLock(): void
}

/**
 * The stored form of a `VotingRecord`, which keeps us from contradicting our own votes after a
 * reload. Its `lock` is the certificate that we are locked on in the two-phase vote, and has
 * nothing to do with the storage lock. `voted` and `lock` are empty if the record has none.
 */
const RECORD = t.record({ number: t.u32, round: t.u32, voted: t.sized(t.text, t.u8), lock: t.rest })

export class RunningMember {
  readonly machine: MemberMachine
  /** True if this device holds the member's vote. Only one of its tabs does the voting. */
  canVote = false
  /** The validators who cannot be reached at the moment. The owner keeps this list current. */
  missing: readonly string[] = []
  readonly #host: FeatureHost
  readonly #owner: MemberOwner
  readonly #storage: Storage
  /** The name of the device that holds this member's vote on the current decision. */
  #device: string | undefined
  /** The number of the last decision that was loaded from storage. */
  #lastLoadedNumber = 0
  /** How many frames of each sender are waiting for verification. */
  readonly #uncheckedCounts = new Map<string, number>()
  readonly #queue = new SerialQueue()
  #alarm: Alarm | undefined
  #unlock: (() => void) | undefined
  /**
   * Writes the voting record to storage. Once this tab holds the voting lock, the function is
   * replaced by a fenced one, which fails if another tab has since taken over. Every vote is stored
   * before it is sent, so a tab that has lost the lock cannot send a conflicting vote.
   */
  #commitRecord: Storage['commit']
  #isClosed = false
  /**
   * True once we have all the decisions that the edge has. The decisions before that are history,
   * on which we could not have voted, so the metrics do not count them as missed votes.
   */
  #isCaughtUp = false
  /** The number of the last decision on which we have voted. */
  #lastVotedNumber = 0

  constructor(host: FeatureHost, founding: Vertex, owner: MemberOwner) {
    this.#host = host
    this.#owner = owner
    this.#storage = storageBelow(host.storage, `${founding.id}/`)
    this.#commitRecord = this.#storage.commit
    this.machine = new MemberMachine(host.self.id, new Ledger(founding), Math.random)

    this.#enqueue(() => this.#updateVotingDevice().then(() => this.#loadDecisions()))

    // Tabs with the same identity share a key, so only the tab that holds this lock may vote. We
    // may wait a long time for it, so we reload the decisions that its last holder has stored.
    this.#storage.lock('voting', { onLost: owner.lostLock }).then((unlock) => {
      if (this.#isClosed) {
        return unlock()
      }

      this.#unlock = unlock
      this.#enqueue(async () => {
        this.#commitRecord = await this.#storage.fence('voting', owner.lostLock)
        await this.#loadDecisions()
        await this.#startVoting()
      })
    }, owner.failed)
  }

  /** True in the one tab that signs this member's votes. */
  get isVoting(): boolean {
    return this.canVote && this.#unlock !== undefined
  }

  dispatch(input: MemberInput): void {
    this.#enqueue(() => this.#dispatch(input))
  }

  receive(from: string, bytes: Uint8Array): void {
    // The limits apply only to peers. The edge sends the whole history in a burst.
    if (from !== EDGE && bytes.length > AGREEMENT_FRAME_BYTES_MAX) {
      return this.#host.report.dropped('too-large')
    }

    const waiting = this.#uncheckedCounts.get(from) ?? 0
    if (from !== EDGE && waiting >= UNCHECKED_FRAMES_MAX) {
      return this.#host.report.dropped('rate-limited')
    }

    this.#uncheckedCounts.set(from, waiting + 1)
    this.#enqueue(async () => {
      const left = (this.#uncheckedCounts.get(from) ?? 1) - 1
      if (left === 0) {
        this.#uncheckedCounts.delete(from)
      } else {
        this.#uncheckedCounts.set(from, left)
      }

      const message = await checkMessage(this.#host.suite, this.machine.ledger, bytes)
      // Votes on an earlier or later decision are normal, so they do not count as drops.
      if (message === 'other-number') {
        return
      }

      if (message === 'malformed' || message === 'forged') {
        return this.#host.report.dropped(message)
      }

      await this.#dispatch({ kind: 'message', from, message })

      if (message.kind === 'head' && from === EDGE) {
        // We ask the edge for the decisions that we lack with `sync`. Its response ends with
        // `head`, which holds the number of the decision that is currently being voted on.
        this.#isCaughtUp ||= message.number <= this.machine.ledger.number
        this.#owner.report(message)
      }
    })
  }

  /** Resolves once the voting lock has been released to other tabs. */
  async close(): Promise<void> {
    this.#isClosed = true
    await this.#queue.settled()
    this.#alarm?.cancel()
    this.#unlock?.()
  }

  /** Runs the task after all earlier ones. Any failure stops this member for good. */
  #enqueue(task: () => Promise<void>): void {
    void this.#queue.run(async () => {
      if (this.#isClosed) {
        return
      }

      try {
        await task()
      } catch (cause) {
        this.#isClosed = true
        this.#owner.failed(cause)
      }
    })
  }

  /** Starts voting if this device holds the member's vote, and this tab holds the lock. */
  async #startVoting(): Promise<void> {
    const device = this.#device
    if (!this.canVote || this.#unlock === undefined || device === undefined) {
      return
    }

    await this.#dispatch({ kind: 'restore', record: await this.#loadRecord(), device })
  }

  async #dispatch(input: MemberInput): Promise<void> {
    const device = this.#device
    for (const effect of this.machine.receive(input, nowMs())) {
      await this.#perform(effect)
    }

    // A decision may have moved our vote to or from this device.
    if (device !== this.#device) {
      await this.#startVoting()
    }

    this.#scheduleWake()
  }

  #scheduleWake(): void {
    const atMs = this.machine.wakeAtMs
    if (atMs === undefined) {
      return
    }

    const wakesInTime = this.#alarm !== undefined && this.#alarm.atMs <= atMs
    if (wakesInTime) {
      return
    }

    this.#alarm?.cancel()
    this.#alarm = setAlarm(atMs, () => {
      this.#alarm = undefined
      this.dispatch({ kind: 'wake' })
    })
  }

  #perform(effect: MemberEffect): Promise<void> | void {
    switch (effect.kind) {
      case 'send':
        return this.#send(effect.to, effect.message)

      case 'vote':
        this.#lastVotedNumber = effect.ballot.number
        return this.#vote(effect.to, effect.ballot)

      case 'save':
        return this.#saveRecord(effect.record)

      case 'saveRefusal':
        return this.#storage.commit(new Map([[`refused/${effect.vertex.id}`, NO_BYTES]]))

      case 'requestApproval':
        // The application is not asked again about a proposal that it refused before a reload.
        return this.#storage.get(`refused/${effect.vertex.id}`).then((refusal) => {
          if (refusal) {
            this.dispatch({ kind: 'refused', vertex: effect.vertex.id })
          } else {
            this.#owner.report(effect)
          }
        })

      case 'decided': {
        const { certificate } = effect
        // For the metrics, we count whether we voted on this decision.
        if (this.#isCaughtUp && this.isVoting) {
          getConsensusCounts(this.#host).countBallot(this.#lastVotedNumber === certificate.number)
        }

        const ready = Promise.all([this.#saveDecision(certificate), this.#updateVotingDevice()])
        return ready.then(() => this.#owner.report(effect))
      }

      default:
        return this.#owner.report(effect)
    }
  }

  #send(to: string, message: Message): void {
    if (to === EDGE) {
      return this.#owner.send(EDGE, encodeMessage(message))
    }

    const { self, ledger } = this.machine
    const isFor = (peer: string) =>
      to === peer || to === EVERYONE || (to === VALIDATORS && ledger.epoch.isValidator(peer))
    const bytes = encodeMessage(message)

    for (const endpoint of this.#owner.endpoints()) {
      if (isFor(endpoint.id)) {
        this.#owner.send(endpoint, bytes)
      }
    }

    if (isFor(self)) {
      this.dispatch({ kind: 'message', from: self, message })
    }
  }

  /** Updates `canVote` if the ledger now names a different device for this member's vote. */
  async #updateVotingDevice(): Promise<void> {
    const { ledger, self } = this.machine
    const device = ledger.deviceOf(self)
    if (device !== this.#device) {
      this.canVote = device !== undefined && (await this.#owner.isThisDevice(device))
    }

    this.#device = device
  }

  async #vote(to: string, ballot: Ballot): Promise<void> {
    const { self } = this.#host
    const { founding, epoch } = this.machine.ledger
    const signature = await signBallot(self.key, founding.id, epoch, ballot)
    this.#send(to, { kind: 'vote', ...ballot, signer: self.id, signature })
  }

  async #saveDecision(certificate: Certificate): Promise<void> {
    if (this.#host.self.isPersistent && certificate.number > this.#lastLoadedNumber) {
      const key = `decisions/${certificate.number}`
      await this.#storage.commit(new Map([[key, encodeMessage(certificate)]]))
    }
  }

  /** Loads stored decisions, including any that another tab has stored in the meantime. */
  async #loadDecisions(): Promise<void> {
    const after = `decisions/${this.machine.ledger.number - 1}`
    for (const [, bytes] of await this.#storage.list('decisions/', { after })) {
      const message = (await decodeMessage(this.#host.suite.hash, bytes)) as Certificate

      // Another tab may have skipped ahead, and stored certificates from a later list of validators
      // than the one we know. We stop at a certificate whose number of votes does not match our
      // quorum.
      if (message.votes.length !== this.machine.ledger.epoch.quorum) {
        return
      }

      this.#lastLoadedNumber = message.number
      await this.#dispatch({ kind: 'message', from: EDGE, message })
    }
  }

  #saveRecord({ number, round, voted = '', lock }: VotingRecord): Promise<void> {
    const record = {
      number,
      round,
      voted,
      lock: lock === undefined ? NO_BYTES : encodeMessage(lock),
    }

    return this.#commitRecord(new Map([['record', t.encode(RECORD, record)]]))
  }

  async #loadRecord(): Promise<VotingRecord> {
    const bytes = await this.#storage.get('record')
    if (bytes === undefined) {
      return { number: 0, round: 0 }
    }

    const { number, round, voted, lock } = t.decode(RECORD, bytes)
    const certificate =
      lock.length > 0 ? await decodeMessage(this.#host.suite.hash, lock) : undefined
    return {
      number,
      round,
      voted: voted || undefined,
      lock: certificate as Certificate | undefined,
    }
  }
}
