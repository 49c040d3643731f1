// Handles what the members of a room send. Each message is first charged to its sender's rate
// limits. Its frames are then relayed to one member, broadcast, or appended to the room's log.
//
// Each socket has a limit on bytes, and one on *tokens*, which price a message by the work that it
// causes. A third limit counts the refusals, and ends the socket of a client that ignores them.
//
// An *address* is the number by which frames refer to a member.

import { take } from '../../base/token-bucket.ts'
import { MESSAGE_BYTES_MAX, trySplitFrames } from '../../wire/batch.ts'
import {
  ADDRESS_AT,
  FRAME,
  NO_FRAME_TYPE,
  PAYLOAD_AT,
  SERVICE_FEATURE,
  type UndeliverableReason,
} from '../../wire/frame-registry.ts'
import { encode, type Frame, type FrameOf, tryDecode } from '../../wire/frames.ts'
import { isEpochRecord } from '../epoch-record.ts'
import { extraByteCost, extraTokenCost } from '../prices.ts'
import type { RoomConfig } from './config.ts'
import type { ConnectedMembers } from './connected-members.ts'
import type { MemberDirectory, RoomEffect } from './host-interface.ts'
import type { Leaves } from './leaves.ts'
import {
  APPEND_BYTES_MAX,
  METADATA_BYTES_MAX,
  PROBE_RATE,
  READ_ONLY_APPEND_RATE,
  REFUSAL_RATE,
  TOKEN_COST,
  UNREAD_BYTES_MAX,
} from './limits.ts'
import { type ConnectedMember, setMetadata } from './member.ts'
import { PeerBuckets } from './peer-buckets.ts'
import { probe } from './probes.ts'
import type { RoomState } from './room-state.ts'

/** What this class needs from the room's machine (machine.ts). */
interface Room {
  /** How many bytes the edge writes in front of each member's metadata. */
  readonly originBytes: number
  readonly connected: ConnectedMembers
  /**
   * Returns the room's state, which includes its log. After hibernation, it must first be restored
   * from every member's socket, so relaying does not call this. If restoring fails, or the log has
   * run out of positions, the room restarts and closes all sockets.
   */
  restoreOrRestart(): RoomState
  /** Returns the object that decides when members leave. This calls `restoreOrRestart` too. */
  createLeaves(): Leaves
  /** Closes the socket of a member that ignores its rate limits. */
  expel(member: ConnectedMember): void
  emit(effect: RoomEffect): void
}

export class MemberMessages {
  readonly #directory: MemberDirectory
  readonly #config: RoomConfig
  readonly #room: Room
  /** Rate limits that all connections of a peer share. */
  readonly #surchargesByPeer: PeerBuckets
  readonly #readOnlyAppends = new PeerBuckets(READ_ONLY_APPEND_RATE)
  readonly #probesByPeer = new PeerBuckets(PROBE_RATE)
  /** When the current message arrived. */
  #nowMs = 0

  constructor(directory: MemberDirectory, config: RoomConfig, room: Room) {
    this.#directory = directory
    this.#config = config
    this.#room = room
    this.#surchargesByPeer = new PeerBuckets(config.bytes)
  }

  /** Charges a WebSocket message to its sender, and handles the frames in it. */
  receive(from: ConnectedMember, bytes: Uint8Array, nowMs: number): void {
    this.#nowMs = nowMs

    const type = bytes[0] ?? NO_FRAME_TYPE
    if (bytes.length > MESSAGE_BYTES_MAX) {
      return this.#refuseMessage(from, 'too-large', bytes.length, type)
    }

    // Fast path: most messages are a single relayed frame.
    if (type === FRAME.relay || type === FRAME.signal) {
      if (this.#chargeSender(from, TOKEN_COST.message, bytes.length, type)) {
        this.#relay(from, bytes)
      }

      return
    }

    const frames = trySplitFrames(bytes)
    if (frames === undefined) {
      return this.#refuseMessage(from, 'malformed', bytes.length, type)
    }

    // Appends and metadata cost extra bytes, because every member has to read them.
    const surcharge = frames.reduce((sum, frame) => sum + extraByteCost(frame), 0)
    if (!this.#chargeSender(from, this.#tokenCost(frames), bytes.length + surcharge, type)) {
      return
    }

    // These extra bytes also count against a limit that all of the peer's connections share.
    if (surcharge > 0) {
      const allowance = this.#surchargesByPeer.take(from.peer, surcharge, this.#nowMs)
      if (!allowance.ok) {
        return this.#refuseAsRateLimited(from, type, allowance.retryAfterMs)
      }
    }

    for (const frame of frames) {
      this.#receiveFrame(from, frame)
    }
  }

  /** The protocol has no text messages. */
  refuseText(from: ConnectedMember, length: number, nowMs: number): void {
    this.#nowMs = nowMs
    this.#refuseMessage(from, 'malformed', length, NO_FRAME_TYPE)
  }

  #receiveFrame(from: ConnectedMember, bytes: Uint8Array): void {
    const type = bytes[0] as number

    // These frames are forwarded without being decoded.
    switch (type) {
      case FRAME.relay:
      case FRAME.signal:
        return this.#relay(from, bytes)
      case FRAME.broadcast:
        return this.#broadcast(from, bytes)
      case SERVICE_FEATURE:
        return this.#room.emit({ kind: 'featureMessage', from, message: bytes })
    }

    const frame = tryDecode(bytes)
    switch (frame?.kind) {
      case undefined:
        return this.#refuseFrame(from, 'malformed', type)

      // The member reports how much it has read.
      case 'drained':
        return this.#room.emit({ kind: 'reduceUnread', member: from, bytes: frame.bytes })

      case 'metadata':
        return this.#updateMetadata(from, frame.metadata)

      case 'append':
        return this.#append(from, frame)

      // After a restart, the member lists the others that it expects back.
      case 'awaiting':
        return this.#room.createLeaves().addAwaited(frame.members, from)

      // The member needs a new ticket for opening its next socket.
      case 'passWanted':
        return this.#room.emit({ kind: 'renewPass', member: from })

      // The room has no timers, so members prompt it to check timeouts. The reply serves as a pong.
      case 'sweep':
        this.#send(from, { kind: 'swept', nowMs: Math.floor(this.#nowMs) })
        return this.#room.createLeaves().sweepFor(from)

      // The member is waiting for another one, which may have frozen.
      case 'probe':
        return this.#probe(from, frame.address)

      default:
        return this.#refuseFrame(from, 'unexpected', type)
    }
  }

  #probe(from: ConnectedMember, address: number): void {
    const context = { directory: this.#directory, nowMs: this.#nowMs, emit: this.#room.emit }

    // A member that has just lost its socket needs no probe.
    const member = this.#room.connected.at(address)
    if (member !== undefined) {
      probe(context, member, from, this.#probesByPeer)
    }
  }

  /** Forwards a frame to one member. Hot path: replaces the address in place and copies nothing. */
  #relay(from: ConnectedMember, bytes: Uint8Array): void {
    if (bytes.length < PAYLOAD_AT) {
      return this.#refuseFrame(from, 'malformed', bytes[0] as number)
    }

    const address = readAddress(bytes)
    const to = this.#room.connected.at(address)
    if (to === undefined) {
      return this.#reportUndeliverable(from, address, 'gone')
    }

    if (this.#directory.unreadBytes(to) + bytes.length > UNREAD_BYTES_MAX) {
      return this.#reportUndeliverable(from, address, 'slow')
    }

    writeAddress(bytes, from.address)
    this.#room.emit({ kind: 'send', to, frame: bytes })
  }

  /** Adds a frame to the log, forwards it to the other members, and confirms it to its sender. */
  #append(from: ConnectedMember, { token: appendId, payload }: FrameOf<'append'>): void {
    if (payload.length > APPEND_BYTES_MAX) {
      return this.#refuseFrame(from, 'too-large', FRAME.append)
    }

    if (!this.#mayAppend(from, payload)) {
      return this.#refuseFrame(from, 'not-allowed', FRAME.append)
    }

    // If the room has to restart here, that closes the sender's socket, and we drop the frame.
    const state = this.#room.restoreOrRestart()
    if (this.#room.connected.wasRemoved(from)) {
      return
    }

    // The entry is preferably saved in the sender's socket attachment, which is written anyway.
    const { address } = from
    const position = state.position + 1
    const frame = encode({ kind: 'logged', position, address, payload })
    state.append({ kind: 'append', frame, from, appendId }, this.#nowMs, { savedWith: from })

    this.#sendToOthers(from, frame, { lossy: false })
    this.#send(from, { kind: 'appended', position, token: appendId })
  }

  /**
   * Returns true if the member may append this payload. One without the right to send may still
   * append *epoch records*, which announce a new room key, because it takes its turn at replacing
   * that key.
   */
  #mayAppend(from: ConnectedMember, payload: Uint8Array): boolean {
    if (this.#directory.maySend(from)) {
      return true
    }

    return isEpochRecord(payload) && this.#readOnlyAppends.take(from.peer, 1, this.#nowMs).ok
  }

  #broadcast(from: ConnectedMember, bytes: Uint8Array): void {
    if (bytes.length < PAYLOAD_AT) {
      return this.#refuseFrame(from, 'malformed', FRAME.broadcast)
    }

    if (!this.#directory.maySend(from)) {
      return this.#refuseFrame(from, 'not-allowed', FRAME.broadcast)
    }

    writeAddress(bytes, from.address)
    this.#sendToOthers(from, bytes, { lossy: true })
  }

  #updateMetadata(from: ConnectedMember, metadata: Uint8Array): void {
    if (metadata.length > METADATA_BYTES_MAX) {
      return this.#refuseFrame(from, 'too-large', FRAME.metadata)
    }

    setMetadata(from, metadata, this.#room.originBytes)
    this.#room.emit({ kind: 'save', member: from })

    const frame = encode({ kind: 'metadata', address: from.address, metadata: from.metadata })
    this.#sendToOthers(from, frame, { lossy: false })
  }

  #sendToOthers(from: ConnectedMember, frame: Uint8Array, { lossy }: { lossy: boolean }): void {
    this.#room.emit({ kind: 'sendAll', except: from, frame, lossy })
  }

  #reportUndeliverable(from: ConnectedMember, address: number, reason: UndeliverableReason): void {
    this.#room.emit({
      kind: 'drop',
      reason: reason === 'gone' ? 'no-such-member' : 'slow-receiver',
    })
    this.#send(from, { kind: 'undeliverable', address, reason })
  }

  // ---- rate limits and refusals -----------------------------------------------------------------

  #tokenCost(frames: readonly Uint8Array[]): number {
    let cost = TOKEN_COST.message + TOKEN_COST.batchedFrame * (frames.length - 1)
    for (const frame of frames) {
      cost += extraTokenCost(frame, () => this.#directory.count)
    }

    return cost
  }

  /** Charges a message to its sender. Returns false if the sender is over a rate limit. */
  #chargeSender(
    from: ConnectedMember,
    tokenCost: number,
    byteCost: number,
    frameType: number,
  ): boolean {
    const nowMs = this.#nowMs
    const tokens = take(from.messagesFullAtMs, this.#config.tokens, tokenCost, nowMs)
    const bytes = take(from.bytesFullAtMs, this.#config.bytes, byteCost, nowMs)

    // Effects run after the whole input, so this saves the changes below too.
    this.#room.emit({ kind: 'save', member: from })

    if (tokens.ok && bytes.ok) {
      from.activeAtMs = nowMs
      from.messagesFullAtMs = tokens.paidUntilMs
      from.bytesFullAtMs = bytes.paidUntilMs

      return true
    }

    const retryAfterMs = Math.max(
      tokens.ok ? 0 : tokens.retryAfterMs,
      bytes.ok ? 0 : bytes.retryAfterMs,
    )
    this.#refuseAsRateLimited(from, frameType, retryAfterMs)

    return false
  }

  /**
   * Sends one refusal that says how long to wait, and closes the socket if it keeps exceeding the
   * limit.
   */
  #refuseAsRateLimited(from: ConnectedMember, refusedType: number, retryAfterMs: number): void {
    const nowMs = this.#nowMs
    this.#room.emit({ kind: 'drop', reason: 'rate-limited' })

    const refusals = take(from.refusalsFullAtMs, REFUSAL_RATE, 1, nowMs)
    if (!refusals.ok) {
      return this.#room.expel(from)
    }

    from.refusalsFullAtMs = refusals.paidUntilMs

    const wasAlreadyRefused = nowMs < from.refusedUntilMs
    if (!wasAlreadyRefused) {
      from.refusedUntilMs = nowMs + retryAfterMs
      this.#send(from, { kind: 'refusal', code: 'rate-limited', refusedType, retryAfterMs })
    }
  }

  /** A message that we cannot read still counts against its sender's limits. */
  #refuseMessage(
    from: ConnectedMember,
    code: 'malformed' | 'too-large',
    length: number,
    frameType: number,
  ): void {
    if (this.#chargeSender(from, TOKEN_COST.message, length, frameType)) {
      this.#refuseFrame(from, code, frameType)
    }
  }

  #refuseFrame(
    from: ConnectedMember,
    code: 'malformed' | 'unexpected' | 'too-large' | 'not-allowed',
    refusedType: number,
  ): void {
    this.#room.emit({ kind: 'drop', reason: code })
    this.#send(from, { kind: 'refusal', code, refusedType, retryAfterMs: 0 })
  }

  #send(to: ConnectedMember, frame: Frame): void {
    this.#room.emit({ kind: 'send', to, frame: encode(frame) })
  }
}

// These two functions access the address byte by byte, to avoid allocating a DataView for every
// relayed frame.

function readAddress(frame: Uint8Array): number {
  let address = 0
  for (let index = ADDRESS_AT; index < PAYLOAD_AT; index++) {
    address = (address << 8) | (frame[index] as number)
  }

  return address >>> 0
}

function writeAddress(frame: Uint8Array, address: number): void {
  frame[ADDRESS_AT] = address >>> 24
  frame[ADDRESS_AT + 1] = address >>> 16
  frame[ADDRESS_AT + 2] = address >>> 8
  frame[ADDRESS_AT + 3] = address
}
