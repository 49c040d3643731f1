// Stands in for a room's `KeySession`, which *seals* (encrypts and signs) room-wide messages and
// presence with the room's shared key, and *opens* those of others. That session can start only
// when we have entered the room. Calls that come earlier are queued here, and keep their order.
//
// The edge orders a room's events in a *log*, and begins a new log when it restarts. Both the log
// and the time may have changed when a queued call finally runs, so each method reads them first.

import type { Departure } from '../../../protocol/core/room/client/roster.ts'
import { isGuest } from '../../../protocol/core/room/key/credentials.ts'
import type { Continuity, FrameContent, OpenResult } from '../../../protocol/core/room/key/types.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { ClientServices } from './client-services.ts'
import { KeySession } from './key-session.ts'
import type { KeyMember, KeySessionPort, Placement, SealOptions } from './key-session-types.ts'

export class DeferredKeySession {
  readonly #owner: ClientServices
  readonly #port: KeySessionPort
  #session: KeySession | undefined
  /** Each call receives undefined if the room has closed before the session could start. */
  #queued: ((session: KeySession | undefined) => void)[] = []
  #isClosed = false

  constructor(owner: ClientServices, port: KeySessionPort) {
    this.#owner = owner
    this.#port = port
  }

  /**
   * Called when a member joins, loses or regains its socket, or has a new address after a restart
   * of the edge. From then on the member can get the room's key. Call this only for members that
   * the application is told about, so that nobody can read its messages unnoticed.
   */
  update(member: KeyMember): void {
    const placement = this.#toPlacement(member, { isReachable: member.attendance === 'present' })
    this.#run((session) => session?.update(member, placement))
  }

  left(member: KeyMember, departure: Departure): void {
    const atMs = nowMs()
    const isRevoked = departure === 'revoked'

    if (!isGuest(member)) {
      this.#run((session) => session?.left(member, isRevoked, atMs))
    } else if (isRevoked) {
      // A guest is a member that gets no key, but it may hold one from an earlier join.
      this.outsiderRevoked()
    }
  }

  /** The edge has revoked the access of someone who is not a member now, but may hold the key. */
  outsiderRevoked(): void {
    this.#run((session) => session?.outsiderRevoked())
  }

  /** Call this after the members of the roster, or the replayed entries, have been reported. */
  entered(self: Pick<KeyMember, 'address' | 'joinPosition'>, continuity: Continuity): void {
    const atMs = nowMs()
    const placement = this.#toPlacement(self, { isReachable: true })
    this.#run((session) => session?.entered(placement, continuity, atMs))
    queueMicrotask(() => this.#start())
  }

  /** We have lost our socket to the room. */
  interrupted(): void {
    const atMs = nowMs()
    this.#run((session) => session?.interrupted(atMs))
  }

  /** Our epoch record, which announces a new key, has this position in the room's log. */
  recordAppended(position: number): void {
    const at = { log: this.#port.logId(), index: position }
    this.#run((session) => session?.recordAppended(at))
  }

  /**
   * Encrypts and signs a frame, once there is a key that we may send under. Frames of one kind are
   * returned in the order of the calls. Resolves to undefined if the room closes or the signal is
   * aborted, and for an unreliable frame that would have to wait.
   */
  seal(content: FrameContent, options: SealOptions = {}): Promise<Uint8Array | undefined> {
    // An unreliable frame is dropped rather than delayed.
    if (this.#session === undefined && content.kind === 'unreliable') {
      return Promise.resolve(undefined)
    }

    return new Promise((resolve) =>
      this.#run((session) => resolve(session?.seal(content, options))),
    )
  }

  /**
   * Tells the members, through the log, that one of our messages is lost. The notice has no
   * content, and so does not have to wait for a key.
   */
  reportLoss(stream: number, counter: number): void {
    this.#run((session) => session?.reportLoss(stream, counter))
  }

  /**
   * Verifies and decrypts a frame, and fetches its key if necessary. The reliable frames of one
   * sender are returned in the order of the calls. Pass `position` for an entry of the log.
   */
  open(sender: KeyMember, frame: Uint8Array, position?: number): Promise<OpenResult> {
    const at = position === undefined ? undefined : { log: this.#port.logId(), index: position }

    return new Promise((resolve) => {
      this.#run((session) => {
        resolve(session?.open(sender, frame, at) ?? { outcome: 'dropped', reason: 'closed' })
      })
    })
  }

  /** Receives a key request or an answer from a link. */
  receive(from: Endpoint, message: Uint8Array): void {
    this.#run((session) => session?.receive(from, message))
  }

  /** Erases all keys. */
  close(): void {
    this.#isClosed = true
    this.#session?.close()
    this.#session = undefined
    this.#runQueued()
  }

  #toPlacement(
    member: Pick<KeyMember, 'address' | 'joinPosition'>,
    { isReachable }: { isReachable: boolean },
  ): Placement {
    const { address, joinPosition } = member
    return { address, joinPosition, log: this.#port.logId(), isReachable }
  }

  /** Runs the call now, or queues it behind the others that wait for the session. */
  #run(call: (session: KeySession | undefined) => void): void {
    const isReady = this.#session !== undefined && this.#queued.length === 0
    if (this.#isClosed || isReady) {
      call(this.#session)
    } else {
      this.#queued.push(call)
    }
  }

  #start(): void {
    if (!this.#isClosed) {
      this.#session ??= new KeySession(this.#owner, this.#port)
      this.#runQueued()
    }
  }

  #runQueued(): void {
    // A call that is added meanwhile is reached by this loop too.
    for (const call of this.#queued) {
      call(this.#session)
    }

    this.#queued = []
  }
}
