// Stands in for a room's `KeySession`, which *seals* (encrypts and signs) room-wide messages and
// presence with the room's shared key, and *opens* those of others. That session needs our final
// credentials, so it starts only when we have entered the room. Earlier calls are queued here, and
// keep their order.
//
// The edge orders a room's events in a *log*, and begins a new log when it restarts. A method that
// needs the log's id or the time therefore captures it before it queues its call.

import type { Departure } from '../../../protocol/core/room/client/roster.ts'
import { isGuest } from '../../../protocol/core/room/key/credentials.ts'
import type { RoomKeyInput } from '../../../protocol/core/room/key/machine.ts'
import type { MemberEntry } from '../../../protocol/core/room/key/members.ts'
import type {
  Continuity,
  FrameContent,
  LogPosition,
  OpenResult,
} from '../../../protocol/core/room/key/types.ts'
import { addressSlot } from '../../../protocol/core/wire/member-address.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { ClientServices } from './client-services.ts'
import { toEndpointId } from './endpoint-id.ts'
import { getMemberHash, KeySession } from './key-session.ts'
import type { KeyMember, KeySessionRoom, SealOptions } from './key-session-types.ts'

/** What the edge has assigned to a member when it joined. */
interface Join {
  /** The number by which the room's frames refer to the member. */
  readonly address: number
  /** The position of its join in the log. */
  readonly joinPosition: number
}

export class DeferredKeySession {
  readonly #client: ClientServices
  readonly #room: KeySessionRoom
  #session: KeySession | undefined
  /** Each call receives undefined if the room has closed before the session could start. */
  #queued: ((session: KeySession | undefined) => void)[] = []
  #isClosed = false

  constructor(client: ClientServices, room: KeySessionRoom) {
    this.#client = client
    this.#room = room
  }

  /**
   * Called when a member joins, loses or regains its socket, or has a new address after a restart
   * of the edge. From then on the member can get the room's key. Call this only for members that
   * the application is told about, so that nobody can read its messages unnoticed.
   */
  onMemberChanged(member: KeyMember): void {
    const entry = {
      ...this.#locate(member, member),
      hash: getMemberHash(member),
      isReachable: member.attendance === 'present',
    }

    this.#dispatch({ kind: 'memberChanged', entry })
  }

  onMemberLeft(member: KeyMember, departure: Departure): void {
    const isRevoked = departure === 'revoked'

    // A guest has joined without asking for the key, so the session does not count it as a member.
    // It may still hold the key from an earlier join.
    if (isGuest(member)) {
      if (isRevoked) {
        this.onNonMemberRevoked()
      }
      return
    }

    this.#dispatch({ kind: 'left', member: getMemberHash(member), isRevoked, atMs: nowMs() })
  }

  /** The edge has revoked the access of someone who is not a member now, but may hold the key. */
  onNonMemberRevoked(): void {
    this.#dispatch({ kind: 'outsiderRevoked' })
  }

  /**
   * Called when we have entered or re-entered the room, after `onMemberChanged` has been called for
   * all of its members. `continuity` says whether we may have missed entries of the log.
   */
  onSelfEntered(ownJoin: Join, continuity: Continuity): void {
    const atMs = nowMs()
    const location = this.#locate(this.#client.parts.identity, ownJoin)

    this.#runOrQueue((session) => {
      session?.dispatch({
        kind: 'entered',
        self: { ...location, hash: session.selfHash, isReachable: true },
        continuity,
        atMs,
      })
    })

    // The microtask lets the rest of the room finish entering before the queued calls run.
    queueMicrotask(() => this.#start())
  }

  onSocketLost(): void {
    this.#dispatch({ kind: 'interrupted', atMs: nowMs() })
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
      this.#runOrQueue((session) => resolve(session?.seal(content, options))),
    )
  }

  /**
   * Tells the members, through the log, that one of our messages is lost. `priorityIndex` and
   * `counter` are the fields of its header. The report has no content, and so does not wait for a
   * key.
   */
  reportLoss(priorityIndex: number, counter: number): void {
    this.#runOrQueue((session) => session?.reportLoss(priorityIndex, counter))
  }

  /**
   * Verifies and decrypts a frame, and fetches its key if necessary. The reliable frames of one
   * sender are returned in the order of the calls. Pass `logIndex` for an entry of the log.
   */
  open(sender: KeyMember, frame: Uint8Array, logIndex?: number): Promise<OpenResult> {
    const position = logIndex === undefined ? undefined : this.#toLogPosition(logIndex)

    return new Promise((resolve) => {
      this.#runOrQueue((session) => {
        resolve(session?.open(sender, frame, position) ?? { outcome: 'dropped', reason: 'closed' })
      })
    })
  }

  /** Receives a key request or an answer from a link. */
  receive(from: Endpoint, message: Uint8Array): void {
    this.#runOrQueue((session) => session?.receive(from, message))
  }

  /** Erases all keys. */
  close(): void {
    this.#isClosed = true
    this.#session?.close()
    this.#session = undefined
    this.#runQueued()
  }

  /** Returns how to reach a member, and where the log has its join. */
  #locate(
    endpoint: Endpoint,
    { address, joinPosition }: Join,
  ): Pick<MemberEntry, 'endpoint' | 'slot' | 'joinedAt'> {
    return {
      endpoint: toEndpointId(endpoint),
      slot: addressSlot(address),
      joinedAt: this.#toLogPosition(joinPosition),
    }
  }

  #toLogPosition(index: number): LogPosition {
    return { log: this.#room.logId(), index }
  }

  #dispatch(input: RoomKeyInput): void {
    this.#runOrQueue((session) => session?.dispatch(input))
  }

  /** Runs the call now, or queues it behind the others that wait for the session. */
  #runOrQueue(call: (session: KeySession | undefined) => void): void {
    const isReady = this.#session !== undefined && this.#queued.length === 0
    if (this.#isClosed || isReady) {
      call(this.#session)
    } else {
      this.#queued.push(call)
    }
  }

  #start(): void {
    if (!this.#isClosed) {
      this.#session ??= new KeySession(this.#client, this.#room)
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
