// Decides what happens in a signaling room: who joins, who leaves, and where each message goes.
//
// An *audience* is the set of members with the same password. To *append* a frame is to add it to
// the room's *log*, from which members that reconnect can replay it. An *address* is the number by
// which frames refer to a member. A *group* is a hidden room in which peers choose their
// neighbours.
//
// Invariants
// 1. A member is one connection of a peer, identified by its peer id and session. A new socket with
//    the same session continues the membership, also after the old one was lost.
// 2. An address belongs to one session for as long as that session is a member. Frames to any other
//    address, and to a member that is reconnecting, are undeliverable.
// 3. Joins, leaves and appended frames have consecutive positions in one log. A socket receives
//    every entry after its welcome, in order, or is closed.
// 4. Every message is charged to its sender, even a malformed one. A frame gets at most one error
//    reply.
// 5. Nobody is sent a frame or a leave from before its own join, unless a member that has seen that
//    entry awaits it after a restart.
//
// The machine's *host* is the Durable Object (durable-objects/core/signaling-room.ts) or the
// simulator. It stores the members, in socket attachments at the edge and in memory in the
// simulator. The machine loads only the members that it needs, so relaying a frame loads just two
// members, even in a room of 1,000. membership.ts handles joins and leaves.

import { equalBytes } from '../../base/bytes.ts'
import type { Machine } from '../../base/machine-interface.ts'
import { type Rate, take } from '../../base/token-bucket.ts'
import { NO_BYTES } from '../../base/units.ts'
import { MESSAGE_BYTES_MAX, trySplitFrames } from '../../wire/batch.ts'
import {
  ADDRESS_AT,
  CLOSE_GOING_AWAY,
  CLOSE_NORMAL,
  CLOSE_REVOKED,
  FRAME,
  PAYLOAD_AT,
  SERVICE_FEATURE,
  type UndeliverableReason,
  WIRE_VERSION,
} from '../../wire/frame-registry.ts'
import { encode, type Frame, type FrameOf, type JoinFrame, tryDecode } from '../../wire/frames.ts'
import { isEpochRecord } from '../epoch-record.ts'
import { ORIGIN_BYTES } from '../origin.ts'
import { extraByteCost, extraTokenCost } from '../prices.ts'
import type { RoomConfig } from './config.ts'
import type {
  JoinSource,
  MemberDirectory,
  RemovalNotice,
  RemovalReason,
  RoomEffect,
  RoomInput,
} from './host-interface.ts'
import {
  APPEND_BYTES_MAX,
  CREDENTIALS_BYTES_MAX,
  HELLO_BYTES_MAX,
  LOG_POSITION_MAX,
  METADATA_BYTES_MAX,
  READER_RECORD_RATE,
  REFUSALS_BURST,
  REFUSALS_PER_SECOND,
  REPLAY_RATE,
  TOKEN_COST,
  UNREAD_BYTES_MAX,
} from './limits.ts'
import { type ConnectedMember, type Endpoint, setMetadata } from './member.ts'
import { Membership } from './membership.ts'
import { PeerBuckets } from './peer-buckets.ts'
import { ownerKey } from './room-log.ts'
import { RoomState } from './room-state.ts'

const REFUSAL_RATE: Rate = { perSecond: REFUSALS_PER_SECOND, burst: REFUSALS_BURST }

/** Takes the place of a frame type in the refusal of a message that has none. */
const NO_FRAME_TYPE = 0

export class RoomMachine implements Machine<RoomInput, RoomEffect> {
  /**
   * A room has no timers. Instead, its members send sweeps that make it check for expired members
   * (README.md, presence).
   */
  readonly wakeAtMs = undefined
  readonly #members: MemberDirectory
  readonly #config: RoomConfig
  /** How many bytes the edge writes in front of each member's metadata. 0 outside groups. */
  readonly #originBytes: number
  /** Members whose sockets are removed. The host lists them until it has performed the effects. */
  readonly #removed = new WeakSet<ConnectedMember>()
  /** Rate limits that all connections of a peer share. */
  readonly #appendedBytes: PeerBuckets
  readonly #replayedBytes = new PeerBuckets(REPLAY_RATE)
  readonly #readOnlyAppends = new PeerBuckets(READER_RECORD_RATE)
  /** Loaded by the first input that needs it after the object wakes. */
  #state: RoomState | undefined
  #nowMs = 0
  #effects: RoomEffect[] = []

  /** In a group, the metadata of each join begins with the member's origin (../origin.ts). */
  constructor(members: MemberDirectory, config: RoomConfig, isGroup = false) {
    this.#originBytes = isGroup ? ORIGIN_BYTES : 0
    this.#members = members
    this.#config = config
    this.#appendedBytes = new PeerBuckets(config.bytes)
  }

  /**
   * The object should stay in memory until this time, because a reconnecting member may need
   * something that no attachment holds. 0 if it may hibernate.
   */
  get awakeUntilMs(): number {
    return this.#state?.awakeUntilMs ?? 0
  }

  receive(input: RoomInput, nowMs: number): readonly RoomEffect[] {
    this.#effects = []
    this.#nowMs = nowMs
    this.#dispatch(input)

    for (const member of this.#state?.commit() ?? []) {
      this.#emit({ kind: 'save', member })
    }

    return this.#effects
  }

  #dispatch(input: RoomInput): void {
    switch (input.kind) {
      case 'join':
        return this.#join(input.join, input.access ?? NO_BYTES, input.source)

      case 'message':
        return this.#receiveMessage(input.from, input.bytes)

      case 'text':
        if (this.#chargeSender(input.from, TOKEN_COST.message, input.length, NO_FRAME_TYPE)) {
          this.#refuseFrame(input.from, 'malformed', NO_FRAME_TYPE)
        }
        return

      case 'disconnect':
        return this.#disconnect(input.member, this.#removalReason(input.member, input.code))

      case 'slowReader':
        return this.#disconnect(input.member, 'expelled', { code: 'slow-reader' })

      case 'ban':
        return this.#membership().revoke(input.peer)

      case 'banWhere':
        return this.#banWhere(input.isBanned)

      case 'refused':
        return this.#revokeRefused(input.endpoint)

      case 'close': {
        const { member, code, retryAfterMs } = input

        // The deployment has changed, which affects every socket and not only this one.
        if (code === 'edge-changed') {
          return this.#restart(member)
        }

        // A lease also ends when a renewal fails temporarily, so that member may still return.
        const reason = code === 'lease-ended' ? 'lost' : 'revoked'
        return this.#disconnect(member, reason, { code, retryAfterMs })
      }
    }
  }

  // ---- joining and leaving ----------------------------------------------------------------------

  #join(join: JoinFrame, access: Uint8Array, source: JoinSource | undefined): void {
    if (join.version !== WIRE_VERSION) {
      return this.#emit({ kind: 'refuseJoin', code: 'version-mismatch' })
    }

    const isTooLarge =
      join.metadata.length > METADATA_BYTES_MAX ||
      join.hello.length > HELLO_BYTES_MAX ||
      (join.stay?.credentials.length ?? 0) > CREDENTIALS_BYTES_MAX
    if (isTooLarge) {
      return this.#emit({ kind: 'refuseJoin', code: 'too-large' })
    }

    this.#membership().join(join, access, source)
  }

  /** Applies a ban to the endpoints that have no socket. The host closes the others itself. */
  #banWhere(isBanned: (peer: Uint8Array, access: Uint8Array) => boolean): void {
    const state = this.#loadState()
    const reconnecting = [...state.reconnecting()].map(({ member, access }) => ({
      peer: member.peer,
      access,
    }))

    for (const { peer, access } of [...reconnecting, ...state.absentees.all()]) {
      if (isBanned(peer, access)) {
        this.#membership().revoke(peer)
      }
    }
  }

  /** Removes an endpoint whose reconnect the Worker has refused, so that the key is replaced. */
  #revokeRefused({ peer, session }: Endpoint): void {
    // The room may not have noticed yet that the endpoint's socket is lost.
    const connections = this.#members.ofPeer(peer)
    const connected = connections.find((member) => equalBytes(member.session, session))
    if (connected !== undefined) {
      this.#disconnect(connected, 'revoked', { code: 'lease-ended' })
    }

    this.#membership().revoke(peer, session)
  }

  /** Interprets the code with which a member's socket has closed. */
  #removalReason(member: ConnectedMember, closeCode: number): RemovalReason {
    switch (closeCode) {
      case CLOSE_NORMAL:
        return 'closed'

      case CLOSE_REVOKED: {
        // The client says that it has lost its access. On an open edge there is no access to lose,
        // so we treat this as an ordinary leave. Otherwise any member could force a new room key at
        // will.
        const hadAccess = this.#members.accessOf(member).length > 0
        return hadAccess ? 'revoked' : 'closed'
      }

      case CLOSE_GOING_AWAY: {
        // A browser uses this code when a tab closes, but also for a handshake that the page has
        // abandoned in order to try again. So it is a leave only if the client has used the socket.
        const hasSent = member.activeAtMs >= member.joinedAtMs
        const wasUsed = hasSent || this.#members.lastPingMs(member) > member.joinedAtMs
        return wasUsed ? 'closed' : 'lost'
      }

      default:
        return 'lost'
    }
  }

  #disconnect(member: ConnectedMember, reason: RemovalReason, notice: RemovalNotice = {}): void {
    const state = this.#loadState()
    if (this.#removed.has(member)) {
      return
    }

    // The socket belongs to an earlier log, so the current one has nothing to record.
    if (member.header.logId !== state.logId) {
      this.#removed.add(member)
      return this.#emit({ kind: 'remove', member, reason, ...notice })
    }

    // After hibernation, we restore the room's counters (its *header*) from the attachments of the
    // open sockets, but cannot see the sockets whose close events are still queued. If this one has
    // a newer header than we restored, we may have reused log positions, so we have to restart.
    if (state.isOutdatedBy(member)) {
      return this.#restart(member)
    }

    this.#membership().disconnect(member, reason, notice)
  }

  /**
   * Closes all sockets and forgets the room's state. Clients recover from this as from a crash.
   * `unlisted` are further members to close, which the host may already have removed from its list.
   */
  #restart(...unlisted: ConnectedMember[]): void {
    for (const member of [...unlisted, ...this.#members.all()]) {
      if (!this.#removed.has(member)) {
        this.#removed.add(member)
        this.#emit({ kind: 'remove', member, reason: 'lost', code: 'edge-changed' })
      }
    }

    this.#state = undefined
  }

  /**
   * Restores the state from the sockets' attachments. Begins a new log if that is impossible, or if
   * the old log has run out of positions.
   */
  #loadState(): RoomState {
    if (this.#state === undefined) {
      const connected = [...this.#members.all()].filter((member) => !this.#removed.has(member))
      this.#state = RoomState.restore(connected)
    }

    if (this.#state === undefined || this.#state.position >= LOG_POSITION_MAX) {
      this.#restart()
      // The time distinguishes this log from earlier ones. 0 stands for no log.
      this.#state = RoomState.empty(Math.floor(this.#nowMs) + 1)
    }

    return this.#state
  }

  #membership(): Membership {
    return new Membership({
      members: this.#members,
      config: this.#config,
      state: this.#loadState(),
      originBytes: this.#originBytes,
      removed: this.#removed,
      replayedBytes: this.#replayedBytes,
      nowMs: this.#nowMs,
      emit: (effect) => this.#emit(effect),
    })
  }

  // ---- messages from members --------------------------------------------------------------------

  /** Charges a WebSocket message to its sender, and handles the frames in it. */
  #receiveMessage(from: ConnectedMember, bytes: Uint8Array): void {
    const type = bytes[0] ?? 0
    if (bytes.length > MESSAGE_BYTES_MAX) {
      if (this.#chargeSender(from, TOKEN_COST.message, bytes.length, type)) {
        this.#refuseFrame(from, 'too-large', type)
      }

      return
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
      if (this.#chargeSender(from, TOKEN_COST.message, bytes.length, type)) {
        this.#refuseFrame(from, 'malformed', type)
      }

      return
    }

    const appendCost = frames.reduce((sum, frame) => sum + extraByteCost(frame), 0)
    if (!this.#chargeSender(from, this.#tokenCost(frames), bytes.length + appendCost, type)) {
      return
    }

    // Appends also count against a limit that all of the peer's connections share.
    if (appendCost > 0) {
      const allowance = this.#appendedBytes.take(from.peer, appendCost, this.#nowMs)
      if (!allowance.ok) {
        return this.#rateLimit(from, type, allowance.retryAfterMs)
      }
    }

    for (const frame of frames) {
      this.#receiveFrame(from, frame)
    }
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
        return this.#emit({ kind: 'featureMessage', from, message: bytes })
    }

    const frame = tryDecode(bytes)
    switch (frame?.kind) {
      case undefined:
        return this.#refuseFrame(from, 'malformed', type)

      case 'drained':
        return this.#emit({ kind: 'reduceUnread', member: from, bytes: frame.bytes })

      case 'metadata':
        return this.#updateMetadata(from, frame.metadata)

      case 'append':
        return this.#append(from, frame)

      case 'awaiting':
        return this.#membership().expect(frame.members, from)

      case 'passWanted':
        return this.#emit({ kind: 'renewPass', member: from })

      case 'sweep':
        this.#send(from, { kind: 'swept', nowMs: Math.floor(this.#nowMs) })
        return this.#membership().sweep(from)

      default:
        return this.#refuseFrame(from, 'unexpected', type)
    }
  }

  /** Forwards a frame to one member. Hot path: replaces the address in place and copies nothing. */
  #relay(from: ConnectedMember, bytes: Uint8Array): void {
    if (bytes.length < PAYLOAD_AT) {
      return this.#refuseFrame(from, 'malformed', bytes[0] as number)
    }

    const address = readAddress(bytes)
    const to = this.#members.at(address)
    if (to === undefined || this.#removed.has(to)) {
      return this.#reportUndeliverable(from, address, 'gone')
    }

    if (this.#members.unreadBytes(to) + bytes.length > UNREAD_BYTES_MAX) {
      return this.#reportUndeliverable(from, address, 'slow')
    }

    writeAddress(bytes, from.address)
    this.#emit({ kind: 'send', to, frame: bytes })
  }

  /** Adds a frame to the log, forwards it to the other members, and confirms it to its sender. */
  #append(from: ConnectedMember, { token, payload }: FrameOf<'append'>): void {
    if (payload.length > APPEND_BYTES_MAX) {
      return this.#refuseFrame(from, 'too-large', FRAME.append)
    }

    if (!this.#mayAppend(from, payload)) {
      return this.#refuseFrame(from, 'not-allowed', FRAME.append)
    }

    // Loading the state can restart the room, which removes the sender too.
    const state = this.#loadState()
    if (this.#removed.has(from)) {
      return
    }

    const { address, audience } = from
    const position = state.position + 1
    const frame = encode({ kind: 'logged', position, address, payload })
    const entry = { sender: address, owner: ownerKey(from.peer), audience, token, frame }
    state.append(entry, this.#nowMs, from)

    this.#sendToAudience(from, frame, { lossy: false })

    // Members with another password get only the position, so that they see no gap.
    const hasOtherPassword = (member: ConnectedMember) => member.audience !== audience
    if ([...this.#members.all()].some(hasOtherPassword)) {
      const empty = encode({ kind: 'logged', position, address, payload: NO_BYTES })
      this.#emit({
        kind: 'sendAll',
        except: from,
        frame: empty,
        lossy: false,
        only: hasOtherPassword,
      })
    }

    this.#send(from, { kind: 'appended', position, token })
  }

  /**
   * Returns true if the member may append this payload. One without the right to send may still
   * append *epoch records*, which announce a new room key, because it takes its turn at replacing
   * that key.
   */
  #mayAppend(from: ConnectedMember, payload: Uint8Array): boolean {
    if (this.#members.maySend(from)) {
      return true
    }

    return isEpochRecord(payload) && this.#readOnlyAppends.take(from.peer, 1, this.#nowMs).ok
  }

  #broadcast(from: ConnectedMember, bytes: Uint8Array): void {
    if (bytes.length < PAYLOAD_AT) {
      return this.#refuseFrame(from, 'malformed', FRAME.broadcast)
    }

    if (!this.#members.maySend(from)) {
      return this.#refuseFrame(from, 'not-allowed', FRAME.broadcast)
    }

    writeAddress(bytes, from.address)
    this.#sendToAudience(from, bytes, { lossy: true })
  }

  #updateMetadata(from: ConnectedMember, metadata: Uint8Array): void {
    if (metadata.length > METADATA_BYTES_MAX) {
      return this.#refuseFrame(from, 'too-large', FRAME.metadata)
    }

    setMetadata(from, metadata, this.#originBytes)
    this.#emit({ kind: 'save', member: from })

    const frame = encode({ kind: 'metadata', address: from.address, metadata: from.metadata })
    this.#sendToAudience(from, frame, { lossy: false })
  }

  #sendToAudience(from: ConnectedMember, frame: Uint8Array, { lossy }: { lossy: boolean }): void {
    const only = (member: ConnectedMember) => member.audience === from.audience
    this.#emit({ kind: 'sendAll', except: from, frame, lossy, only })
  }

  #reportUndeliverable(from: ConnectedMember, address: number, reason: UndeliverableReason): void {
    this.#emit({ kind: 'drop', reason: reason === 'gone' ? 'no-such-member' : 'slow-receiver' })
    this.#send(from, { kind: 'undeliverable', address, reason })
  }

  // ---- rate limits and refusals -----------------------------------------------------------------
  //
  // Each socket has a limit on bytes, and one on *tokens*, which price a message by the work that
  // it causes. A third limit counts the refusals, and ends the socket of a client that ignores
  // them.

  #tokenCost(frames: readonly Uint8Array[]): number {
    let cost = TOKEN_COST.message + TOKEN_COST.batchedFrame * (frames.length - 1)
    for (const frame of frames) {
      cost += extraTokenCost(frame, () => this.#members.count)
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
    const tokens = take(from.tokensPaidUntilMs, this.#config.tokens, tokenCost, nowMs)
    const bytes = take(from.bytesPaidUntilMs, this.#config.bytes, byteCost, nowMs)
    this.#emit({ kind: 'save', member: from })

    if (tokens.ok && bytes.ok) {
      from.activeAtMs = nowMs
      from.tokensPaidUntilMs = tokens.paidUntilMs
      from.bytesPaidUntilMs = bytes.paidUntilMs

      return true
    }

    const retryAfterMs = Math.max(
      tokens.ok ? 0 : tokens.retryAfterMs,
      bytes.ok ? 0 : bytes.retryAfterMs,
    )
    this.#rateLimit(from, frameType, retryAfterMs)

    return false
  }

  /**
   * Sends one refusal that says how long to wait, and closes the socket if it keeps exceeding the
   * limit.
   */
  #rateLimit(from: ConnectedMember, refusedType: number, retryAfterMs: number): void {
    const nowMs = this.#nowMs
    this.#emit({ kind: 'drop', reason: 'rate-limited' })

    const refusals = take(from.refusalsPaidUntilMs, REFUSAL_RATE, 1, nowMs)
    if (!refusals.ok) {
      return this.#disconnect(from, 'expelled', { code: 'flooding' })
    }

    from.refusalsPaidUntilMs = refusals.paidUntilMs

    const wasAlreadyRefused = nowMs < from.refusedUntilMs
    if (!wasAlreadyRefused) {
      from.refusedUntilMs = nowMs + retryAfterMs
      this.#send(from, { kind: 'refusal', code: 'rate-limited', refusedType, retryAfterMs })
    }
  }

  #refuseFrame(
    from: ConnectedMember,
    code: 'malformed' | 'unexpected' | 'too-large' | 'not-allowed',
    refusedType: number,
  ): void {
    this.#emit({ kind: 'drop', reason: code })
    this.#send(from, { kind: 'refusal', code, refusedType, retryAfterMs: 0 })
  }

  #send(to: ConnectedMember, frame: Frame): void {
    this.#emit({ kind: 'send', to, frame: encode(frame) })
  }

  #emit(effect: RoomEffect): void {
    this.#effects.push(effect)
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
