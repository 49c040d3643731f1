// Decides what happens in a signaling room. This file dispatches the inputs, charges each message
// to its sender's rate limits, and forwards frames. Whatever needs all members is in roster.ts, so
// that relaying a frame loads just two of them after hibernation, even in a room of 1,000.
// README.md defines the terms.
//
// Invariants
// 1. A member is one connection of a peer, identified by its peer id and session. A new socket with
//    the same session and credentials continues the membership, also after the old one was lost.
// 2. An address belongs to one membership for as long as the room has a record of it.
// 3. A socket receives every change of state and every appended frame after its welcome, in the
//    order of their times, or is closed.
// 4. Every message is charged to its sender, even a malformed one. A frame gets at most one error
//    reply.
// 5. Nobody is sent a frame or a leave from before its own join. The exception is a member that
//    returns after the room has restarted, if another member says that it was here before.
// 6. While the room has a stored row, an alarm is pending. An empty room ends up storing nothing.

import { toMapKey } from '../../core/base/formats/encoding.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { KeyedRateLimiter, take } from '../../core/base/token-bucket.ts'
import { DAY_MS, NEVER } from '../../core/base/units.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../core/webrtc/negotiation/limits.ts'
import { MESSAGE_BYTES_MAX, trySplitFrames } from '../../core/wire/batch.ts'
import {
  ADDRESS_AT,
  CLOSE_GOING_AWAY,
  CLOSE_NORMAL,
  CLOSE_REVOKED,
  FRAME,
  NO_FRAME_TYPE,
  PAYLOAD_AT,
  SERVICE_FEATURE,
  WIRE_VERSION,
} from '../../core/wire/frame-registry.ts'
import {
  encode,
  type Frame,
  type FrameOf,
  type JoinFrame,
  tryDecode,
} from '../../core/wire/frames.ts'
import { ORIGIN_BYTES } from '../origin.ts'
import type { RoomConfig } from './config.ts'
import type {
  IpAllowance,
  MemberDirectory,
  RemovalReason,
  RoomEffect,
  RoomInput,
} from './host-interface.ts'
import {
  APPEND_BYTES_MAX,
  CREDENTIALS_BYTES_MAX,
  extraByteCost,
  extraTokenCost,
  HELLO_BYTES_MAX,
  KEEP_ALIVE_MS,
  METADATA_BYTES_MAX,
  PEER_BUCKETS_MAX,
  PROBE_INTERVAL_MS,
  PROBE_RATE,
  PROBE_READ_BYTES_PER_SECOND,
  PROBE_TIMEOUT_MS,
  REFUSAL_RATE,
  TOKEN_COST,
  UNREAD_BYTES_MAX,
} from './limits.ts'
import { isSameEndpoint, type Member } from './member.ts'
import { hasOpenProbe, lastActivityMs, type Room, Roster, setMetadata } from './roster.ts'

/** Timeouts that end within this time of each other share one sweep. */
const SHARED_SWEEP_MS = 1_000

/** The time of a member's last message is saved with this precision. */
const ACTIVITY_PRECISION_MS = 1_000
/** An object hibernates only after it has been idle for this long. */
const HIBERNATION_DELAY_MS = 10_000

interface RoomOptions {
  /**
   * In a group, the edge puts each member's origin in front of its metadata (../origin.ts).
   */
  readonly isGroup?: boolean
}

export class RoomMachine implements Machine<RoomInput, RoomEffect> {
  /** Members prompt the room to check its timeouts. Its alarm only cleans up, and is an effect. */
  readonly wakeAtMs = undefined
  readonly #room: Room
  /** Rate limits that all connections of a peer share. */
  readonly #surchargesByPeer = new KeyedRateLimiter(PEER_BUCKETS_MAX)
  readonly #probesByPeer = new KeyedRateLimiter(PEER_BUCKETS_MAX)
  #loadedRoster: Roster | undefined
  #effects: RoomEffect[] = []

  constructor(directory: MemberDirectory, config: RoomConfig, { isGroup }: RoomOptions = {}) {
    const originBytes = isGroup ? ORIGIN_BYTES : 0
    const emit = (effect: RoomEffect) => void this.#effects.push(effect)

    this.#room = { directory, config, originBytes, nowMs: 0, emit }
  }

  get #roster(): Roster {
    this.#loadedRoster ??= new Roster(this.#room)
    return this.#loadedRoster
  }

  receive(input: RoomInput, nowMs: number): readonly RoomEffect[] {
    this.#effects = []
    this.#room.nowMs = nowMs
    this.#dispatch(input)

    return this.#effects
  }

  #dispatch(input: RoomInput): void {
    switch (input.kind) {
      case 'message':
        return this.#receiveMessage(input.from, input.bytes)

      case 'text':
        return this.#refuseMessage(input.from, 'malformed', input.length, NO_FRAME_TYPE)

      case 'join':
        return this.#join(input.join, input.source)

      case 'socketClosed':
        return this.#roster.disconnect(input.member, this.#reasonOfClose(input.member, input.code))

      case 'slowReader':
        return this.#roster.disconnect(input.member, 'expelled', { code: 'slow-reader' })

      case 'evict': {
        const { member, code, retryAfterMs } = input

        // A deployment closes every socket, and clients recover from that as from a restart.
        if (code === 'edge-changed') {
          return this.#room.emit({ kind: 'remove', member, reason: 'lost', code })
        }

        // A lease also ends if the server that renews it is briefly down, so the member may return.
        const reason = code === 'lease-ended' ? 'lost' : 'revoked'
        return this.#roster.disconnect(member, reason, { code, retryAfterMs })
      }

      case 'ban':
        return this.#roster.revoke(input.peer)

      case 'banWhere':
        return this.#roster.revokeWhere(input.isBanned)

      // This member gets no time to return, because it has already tried. We may still list its old
      // socket.
      case 'reconnectRefused': {
        const { endpoint } = input
        const member = this.#roster.connected().find((other) => isSameEndpoint(other, endpoint))
        if (member !== undefined) {
          this.#roster.disconnect(member, 'revoked', { code: 'lease-ended' })
        }

        return this.#roster.revoke(endpoint.peer, endpoint.session)
      }

      // A large room has too many renewals to announce, and its next sweep is never far off.
      case 'leaseRenewed':
        return this.#isSmall ? this.#announceNextSweep() : undefined

      case 'alarm':
        return this.#roster.onAlarm()
    }
  }

  #join(join: JoinFrame, ip: IpAllowance | undefined): void {
    if (join.version !== WIRE_VERSION) {
      return this.#room.emit({ kind: 'refuseJoin', code: 'version-mismatch' })
    }

    const isTooLarge =
      join.metadata.length > METADATA_BYTES_MAX ||
      join.hello.length > HELLO_BYTES_MAX ||
      (join.membership?.credentials.length ?? 0) > CREDENTIALS_BYTES_MAX
    if (isTooLarge) {
      return this.#room.emit({ kind: 'refuseJoin', code: 'too-large' })
    }

    this.#roster.join(join, ip)
  }

  /** Returns `lost` if the member may reconnect, and `closed` or `revoked` if it has left. */
  #reasonOfClose(member: Member, closeCode: number): RemovalReason {
    const { directory } = this.#room
    switch (closeCode) {
      case CLOSE_NORMAL:
        return 'closed'

      // The client says that it has lost its access, which makes the others replace their keys. On
      // an edge without access control, any member could force that at will.
      case CLOSE_REVOKED:
        return directory.getAccessFrame(member).length > 0 ? 'revoked' : 'closed'

      // A browser uses this code when a tab closes, but also for a handshake that the page has
      // abandoned in order to try again. So it is a leave only if the client has used the socket.
      case CLOSE_GOING_AWAY: {
        const hasPinged = directory.lastPingMs(member) > member.joinedAtMs
        return member.activeAtMs > 0 || hasPinged ? 'closed' : 'lost'
      }

      default:
        return 'lost'
    }
  }

  // ---- messages ---------------------------------------------------------------------------------

  #receiveMessage(from: Member, bytes: Uint8Array): void {
    const type = bytes[0] ?? NO_FRAME_TYPE
    if (bytes.length > MESSAGE_BYTES_MAX) {
      return this.#refuseMessage(from, 'too-large', bytes.length, type)
    }

    // Fast path: most messages are a single relayed frame.
    if (type === FRAME.relay) {
      if (this.#charge(from, TOKEN_COST.message, bytes.length, type)) {
        this.#relay(from, bytes)
      }

      return
    }

    const frames = trySplitFrames(bytes)
    if (frames === undefined) {
      return this.#refuseMessage(from, 'malformed', bytes.length, type)
    }

    // Appends and metadata cost extra bytes, because every member has to read them.
    let tokens = TOKEN_COST.message + TOKEN_COST.batchedFrame * (frames.length - 1)
    let surcharge = 0
    for (const frame of frames) {
      tokens += extraTokenCost(frame, () => this.#room.directory.count)
      surcharge += extraByteCost(frame)
    }

    if (!this.#charge(from, tokens, bytes.length + surcharge, type)) {
      return
    }

    if (surcharge > 0) {
      const { config, nowMs } = this.#room
      const key = toMapKey(from.peer)
      const allowance = this.#surchargesByPeer.take(key, config.bytes, surcharge, nowMs)
      if (!allowance.ok) {
        return this.#refuseAsRateLimited(from, type, allowance.retryAfterMs)
      }
    }

    for (const frame of frames) {
      this.#receiveFrame(from, frame)
    }
  }

  #receiveFrame(from: Member, bytes: Uint8Array): void {
    const { emit } = this.#room
    const type = bytes[0] as number

    // These frames are forwarded without being decoded.
    switch (type) {
      case FRAME.relay:
        return this.#relay(from, bytes)
      case FRAME.broadcast:
        return this.#broadcast(from, bytes)
      case SERVICE_FEATURE:
        return emit({ kind: 'featureMessage', from, message: bytes })
    }

    const frame = tryDecode(bytes)
    switch (frame?.kind) {
      case undefined:
        return this.#refuseFrame(from, 'malformed', type)
      case 'append':
        return this.#append(from, frame)
      case 'metadata':
        return this.#updateMetadata(from, frame.metadata)
      case 'drained':
        return emit({ kind: 'reduceUnread', member: from, bytes: frame.bytes })
      case 'awaiting':
        return this.#roster.addAwaited(frame.members, from)
      case 'passWanted':
        return emit({ kind: 'renewPass', member: from })
      case 'sweep':
        return this.#sweep(from)
      case 'probe':
        return this.#probe(from, frame.address)
      default:
        return this.#refuseFrame(from, 'unexpected', type)
    }
  }

  /** Forwards a frame to one member. Hot path: replaces the address in place and copies nothing. */
  #relay(from: Member, bytes: Uint8Array): void {
    const { directory, emit } = this.#room
    if (bytes.length < PAYLOAD_AT) {
      return this.#refuseFrame(from, 'malformed', FRAME.relay)
    }

    const to = directory.at(readAddress(bytes))
    if (to?.state !== 'connected') {
      return emit({ kind: 'drop', reason: 'no-such-member' })
    }

    if (directory.unreadBytes(to) + bytes.length > UNREAD_BYTES_MAX) {
      return emit({ kind: 'drop', reason: 'slow-receiver' })
    }

    writeAddress(bytes, from.address)
    emit({ kind: 'send', to, frame: bytes })
  }

  #broadcast(from: Member, bytes: Uint8Array): void {
    if (bytes.length < PAYLOAD_AT) {
      return this.#refuseFrame(from, 'malformed', FRAME.broadcast)
    }

    if (!this.#room.directory.maySend(from)) {
      return this.#refuseFrame(from, 'not-allowed', FRAME.broadcast)
    }

    writeAddress(bytes, from.address)
    this.#room.emit({ kind: 'sendAll', except: from, frame: bytes, lossy: true })
  }

  #append(from: Member, { mark, payload }: FrameOf<'append'>): void {
    const { directory, emit } = this.#room
    if (payload.length > APPEND_BYTES_MAX) {
      return this.#refuseFrame(from, 'too-large', FRAME.append)
    }

    if (!directory.maySend(from)) {
      return this.#refuseFrame(from, 'not-allowed', FRAME.append)
    }

    const frame = this.#roster.append(from, mark, payload)
    emit({ kind: 'save', member: from })
    emit({ kind: 'sendAll', except: from, frame, lossy: false })
    this.#send(from, { kind: 'appended', number: mark.number })
  }

  #updateMetadata(from: Member, metadata: Uint8Array): void {
    const { originBytes, emit } = this.#room
    if (metadata.length > METADATA_BYTES_MAX) {
      return this.#refuseFrame(from, 'too-large', FRAME.metadata)
    }

    setMetadata(from, metadata, originBytes)
    emit({ kind: 'save', member: from })

    const frame = encode({ kind: 'metadata', address: from.address, metadata: from.metadata })
    emit({ kind: 'sendAll', except: from, frame, lossy: false })
  }

  #send(to: Member, frame: Frame): void {
    this.#room.emit({ kind: 'send', to, frame: encode(frame) })
  }

  // ---- sweeps and probes ------------------------------------------------------------------------

  /**
   * Checks the timeouts, and asks the member to ping when the next one ends. In a small room, that
   * ping is another sweep. In a large one, somebody's sweep follows soon after that time.
   */
  #sweep(from: Member): void {
    const roster = this.#roster

    // The answer serves as a pong. The client may also take its time as a position.
    const nowMs = Math.floor(this.#room.nowMs)
    roster.advanceTo(nowMs)
    this.#send(from, { kind: 'swept', nowMs })
    roster.sweep(from)
    this.#announceNextSweep()

    const timeoutsAtMs = this.#listTimeouts()
    const [firstAtMs = 0] = timeoutsAtMs
    const sweepAtMs = timeoutsAtMs.findLast((atMs) => atMs <= firstAtMs + SHARED_SWEEP_MS)
    if (sweepAtMs !== undefined) {
      this.#requestPing(from, sweepAtMs)
    }
  }

  /** Returns when the open probes and the grace periods end, earliest first. */
  #listTimeouts(): number[] {
    const roster = this.#roster
    const probed = roster.connected().filter((member) => hasOpenProbe(this.#room.directory, member))

    return [
      ...probed.map(({ probeEndsAtMs }) => probeEndsAtMs),
      ...roster.reconnecting().map(({ untilMs }) => untilMs),
    ].sort((one, other) => one - other)
  }

  /** Tells everyone for how long a sweep would find nothing. What the room sends is not billed. */
  #announceNextSweep(): void {
    const { directory, config, nowMs, emit } = this.#room

    let silenceAtMs = NEVER
    for (const member of this.#roster.connected()) {
      const timeoutAtMs = lastActivityMs(directory, member) + config.presenceTimeoutMs
      silenceAtMs = Math.min(silenceAtMs, timeoutAtMs)
    }

    // A member's last ping before a timeout must be a sweep, so that we can ask for a punctual one.
    const [timeoutAtMs = NEVER] = this.#listTimeouts()
    const latestMs = this.#isSmall ? NEVER : silenceAtMs
    const dueAtMs = Math.min(timeoutAtMs - KEEP_ALIVE_MS, directory.accessCheckAtMs(), latestMs)

    const delayUntil = (atMs: number) => Math.min(DAY_MS, Math.max(0, Math.floor(atMs - nowMs)))
    const delays = { dueInMs: delayUntil(dueAtMs), silenceInMs: delayUntil(silenceAtMs) }
    const frame = encode({ kind: 'nextSweep', ...delays })
    emit({ kind: 'sendAll', except: undefined, frame, lossy: false })
  }

  /** Only the members of a small room all have direct links to each other. */
  get #isSmall(): boolean {
    return this.#room.directory.count <= SMALL_ROOM_PEERS_MAX
  }

  /**
   * Asks a member for a sign of life, without which a sweep disconnects it. Only the room's own
   * observation counts, so nobody can have a responsive member disconnected.
   */
  #probe(from: Member, address: number): void {
    const { directory, nowMs, emit } = this.#room
    const member = directory.at(address)
    if (member?.state !== 'connected' || !directory.maySend(from)) {
      return
    }

    const wasJustProbed = nowMs - member.probedAtMs < PROBE_INTERVAL_MS
    const needsProbe = !wasJustProbed && !hasOpenProbe(directory, member)
    if (needsProbe && this.#probesByPeer.take(toMapKey(from.peer), PROBE_RATE, 1, nowMs).ok) {
      const readingMs = (1_000 * directory.unreadBytes(member)) / PROBE_READ_BYTES_PER_SECOND
      member.probedAtMs = nowMs
      member.probeEndsAtMs = nowMs + PROBE_TIMEOUT_MS + readingMs

      emit({ kind: 'save', member })
      this.#requestPing(member, nowMs)
    }

    if (hasOpenProbe(directory, member)) {
      this.#requestPing(from, member.probeEndsAtMs)
    }
  }

  #requestPing(to: Member, byMs: number): void {
    const withinMs = Math.max(0, Math.ceil(byMs - this.#room.nowMs))
    this.#send(to, { kind: 'pingWanted', withinMs })
  }

  // ---- rate limits and refusals -----------------------------------------------------------------

  /** Charges a message to its sender. Returns false if the sender is over a rate limit. */
  #charge(from: Member, tokenCost: number, byteCost: number, frameType: number): boolean {
    const { config, nowMs, emit } = this.#room
    const tokens = take(from.messagesFullAtMs, config.tokens, tokenCost, nowMs)
    const bytes = take(from.bytesFullAtMs, config.bytes, byteCost, nowMs)

    if (!tokens.ok || !bytes.ok) {
      const retryAfterMs = Math.max(
        tokens.ok ? 0 : tokens.retryAfterMs,
        bytes.ok ? 0 : bytes.retryAfterMs,
      )
      this.#refuseAsRateLimited(from, frameType, retryAfterMs)
      return false
    }

    // Saving the record costs more than relaying a frame, so we skip it if hibernation would lose
    // nothing that matters. The buckets have normally refilled by then.
    const isInNewPeriod =
      Math.floor(nowMs / ACTIVITY_PRECISION_MS) > from.activeAtMs / ACTIVITY_PRECISION_MS
    const answersProbe = from.activeAtMs < from.probedAtMs
    const isInDebt = Math.max(tokens.paidUntilMs, bytes.paidUntilMs) > nowMs + HIBERNATION_DELAY_MS
    if (isInNewPeriod || answersProbe || isInDebt) {
      emit({ kind: 'save', member: from })
    }

    from.activeAtMs = nowMs
    from.messagesFullAtMs = tokens.paidUntilMs
    from.bytesFullAtMs = bytes.paidUntilMs
    return true
  }

  /** Says once how long to wait, and closes the socket of a client that ignores this. */
  #refuseAsRateLimited(from: Member, refusedType: number, retryAfterMs: number): void {
    const { nowMs, emit } = this.#room
    emit({ kind: 'drop', reason: 'rate-limited' })

    const refusals = take(from.refusalsFullAtMs, REFUSAL_RATE, 1, nowMs)
    if (!refusals.ok) {
      return this.#roster.disconnect(from, 'expelled', { code: 'flooding' })
    }

    from.refusalsFullAtMs = refusals.paidUntilMs
    emit({ kind: 'save', member: from })

    if (nowMs >= from.refusedUntilMs) {
      from.refusedUntilMs = nowMs + retryAfterMs
      this.#send(from, { kind: 'refusal', code: 'rate-limited', refusedType, retryAfterMs })
    }
  }

  /** A message that we cannot read still counts against its sender's limits. */
  #refuseMessage(from: Member, code: 'malformed' | 'too-large', length: number, type: number) {
    if (this.#charge(from, TOKEN_COST.message, length, type)) {
      this.#refuseFrame(from, code, type)
    }
  }

  #refuseFrame(
    from: Member,
    code: 'malformed' | 'unexpected' | 'too-large' | 'not-allowed',
    refusedType: number,
  ): void {
    this.#room.emit({ kind: 'drop', reason: code })
    this.#send(from, { kind: 'refusal', code, refusedType, retryAfterMs: 0 })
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
