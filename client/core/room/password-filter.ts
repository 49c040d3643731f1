// Implements room passwords. The filter sits between a room's connection and its listener, and
// hides each member until it has answered a challenge. A hidden member gets no link through this
// room.
//
// A joining peer enters the room if an existing member proves that it has the same password, or if
// no existing member has a different password. Until then, the peer responds to no challenges, so
// two joining peers with the same wrong password cannot admit each other. Once a client has
// entered, another member's password can never make it leave.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import {
  PASSWORD_NONCE_BYTES,
  PASSWORD_SIGNAL,
  passwordProof,
  roomPasswordKey,
} from '../../../protocol/core/crypto/room-password.ts'
import { LINK_OVERHEAD_BYTES } from '../../../protocol/core/link/limits.ts'
import {
  CHALLENGE_RETRY_MAX_MS,
  CHALLENGE_RETRY_MS,
  OTHER_PROOFS_WAIT_MS,
  PROOF_INTERVAL_MS,
  PROOF_WAIT_MS,
  UNPROVEN_BYTES_MAX,
} from '../../../protocol/core/room/client/limits.ts'
import type { BroadcastReport } from '../../../protocol/core/room/client/machine.ts'
import type { Departure, KnownMember } from '../../../protocol/core/room/client/roster.ts'
import { PASSWORD_MARK } from '../../../protocol/core/wire/frame-registry.ts'
import { nowMs } from '../base/clock.ts'
import { subtleFor } from '../base/platform.ts'
import type { BroadcastOwner } from './broadcasts.ts'
import { type RoomConnection, type RoomListener, wrongPasswordError } from './room-connection.ts'

type Timer = ReturnType<typeof setTimeout>
type Frame = Parameters<RoomListener['received']>

interface ProtectedRoom {
  readonly password: unknown
  readonly connection: RoomConnection
  fail(error: unknown): void
}

interface PasswordCheck {
  readonly member: KnownMember
  /** True if the member was in the room before us. */
  isEarlier: boolean
  /**
   * True if we lost our socket during the check, so the member may have sent messages that never
   * reached us.
   */
  wasInterrupted?: boolean
  readonly nonce: Uint8Array
  state: 'challenged' | 'verifying' | 'same' | 'different'
  theirNonce?: Uint8Array
  nextAnswerAtMs: number
  retry?: Timer
  /** Frames that arrived before the proof was verified. */
  readonly held: Frame[]
  heldBytes: number
}

export async function joinWithPassword(room: ProtectedRoom, owner: BroadcastOwner): Promise<void> {
  const { password, connection } = room
  if (typeof password !== 'string' || password === '')
    throw new TypeError('join: password must be a non-empty string')
  const subtle = subtleFor('room passwords')
  const key = await roomPasswordKey(subtle, password, connection.network, connection.name)
  if (connection.machine.state === 'ended') return
  connection.listener = new PasswordFilter(room, owner, key)
  connection.dispatch({ kind: 'describe', metadata: Uint8Array.of(PASSWORD_MARK) })
  await connection.start()
}

/**
 * The clients that have joined a room with a password before. Other members may not have noticed
 * that such a client left.
 */
const hasJoinedBefore = new WeakSet<BroadcastOwner>()

/**
 * Returns true if an unproven member may have sent us messages. That is the case if frames from it
 * have arrived, or if we were disconnected. It is also the case after we have rejoined: a member
 * that has not challenged us may still trust us from our previous join.
 */
function mayHaveSent(check: PasswordCheck, isRejoin: boolean): boolean {
  const { state, theirNonce, wasInterrupted, member, heldBytes } = check
  if (state !== 'challenged') return state !== 'different'
  if (heldBytes > 0 || wasInterrupted || member.joinedWhileOffline) return true
  return isRejoin && theirNonce === undefined
}

class PasswordFilter implements RoomListener {
  readonly proven = new Set<KnownMember>()
  readonly #room: ProtectedRoom
  readonly #owner: BroadcastOwner
  readonly #key: Uint8Array
  readonly #listener: RoomListener
  readonly #isRejoin: boolean
  readonly #checks = new Map<KnownMember, PasswordCheck>()
  /**
   * `accepted` means that our password is right, but proofs from more members are still expected.
   */
  #state: 'connecting' | 'challenging' | 'accepted' | 'inside' = 'connecting'
  #proofTimer: Timer | undefined
  #hasEntered = false

  constructor(room: ProtectedRoom, owner: BroadcastOwner, key: Uint8Array) {
    this.#room = room
    this.#owner = owner
    this.#key = key
    this.#listener = room.connection.listener
    this.#isRejoin = hasJoinedBefore.has(owner)
    hasJoinedBefore.add(owner)
  }

  get delayError(): WaypostError | undefined {
    const { machine, name } = this.#room.connection
    if (machine.state !== 'joined') return undefined
    return new WaypostError('timeout', `the members of '${name}' did not confirm the password`)
  }

  entered(): void {
    for (const check of this.#checks.values()) this.#challenge(check)
    // If all members timed out while we were offline, we wait for new proofs before reporting the
    // rejoin, so that the room does not look empty.
    if (this.#state === 'inside' && this.proven.size > 0) return this.#listener.entered(true)
    if (this.#state === 'inside') this.#state = 'accepted'
    if (this.#state === 'connecting') this.#state = 'challenging'
    for (const check of this.#checks.values()) check.isEarlier ||= this.#hasEntered
    this.#waitForProofs(PROOF_WAIT_MS)
    this.#decide()
  }

  interrupted(): void {
    for (const check of this.#checks.values()) check.wasInterrupted = true
    this.#listener.interrupted()
  }

  arrived(member: KnownMember): void {
    const check: PasswordCheck = {
      member,
      isEarlier: this.#state === 'connecting',
      nonce: this.#owner.parts.suite.random(PASSWORD_NONCE_BYTES),
      state: member.metadata[0] === PASSWORD_MARK ? 'challenged' : 'different',
      nextAnswerAtMs: 0,
      held: [],
      heldBytes: 0,
    }
    this.#checks.set(member, check)
    this.#challenge(check)
  }

  departed(member: KnownMember, departure: Departure): void {
    const check = this.#checks.get(member)
    clearTimeout(check?.retry)
    this.#checks.delete(member)
    if (this.proven.delete(member)) this.#listener.departed(member, departure)
    // The application never saw this member, although it may have known the password and sent
    // messages.
    else if (this.#hasEntered && check !== undefined && mayHaveSent(check, this.#isRejoin))
      this.broadcastReported({ kind: 'missedUnknownSender' })
    this.#decide()
  }

  described(member: KnownMember): void {
    if (this.proven.has(member)) this.#listener.described(member)
  }

  returned(member: KnownMember): void {
    if (this.proven.has(member)) this.#listener.returned(member)
    else this.#challenge(this.#checks.get(member))
  }

  reachChanged(member: KnownMember): void {
    if (this.proven.has(member)) this.#listener.reachChanged(member)
    else this.#decide()
  }

  broadcastReported(report: BroadcastReport): void {
    this.#listener.broadcastReported?.(report)
  }

  received(...[as, from, payload]: Frame): void {
    const check = this.#checks.get(from)
    if (check === undefined) return this.dropped('unknown-peer')
    const signal = as === 'signal' ? payload[0] : undefined
    if (signal === PASSWORD_SIGNAL.challenge) return this.#receiveChallenge(check, payload.slice(1))
    if (signal === PASSWORD_SIGNAL.proof) return void this.#verify(check, payload.slice(1))
    if (this.proven.has(from)) return this.#listener.received(as, from, payload)
    check.heldBytes += payload.length + LINK_OVERHEAD_BYTES
    if (check.state === 'different' || check.heldBytes > UNPROVEN_BYTES_MAX)
      this.dropped('not-a-member')
    else check.held.push([as, from, payload.slice()])
  }

  dropped(reason: DropReason): void {
    this.#listener.dropped(reason)
  }

  ended(...end: Parameters<RoomListener['ended']>): void {
    clearTimeout(this.#proofTimer)
    this.#listener.ended(...end)
  }

  /** Repeats the challenge until a proof arrives, because a room may lose signals. */
  #challenge(check: PasswordCheck | undefined, retryMs = CHALLENGE_RETRY_MS): void {
    if (check?.state !== 'challenged') return
    clearTimeout(check.retry)
    check.retry = setTimeout(
      () => this.#challenge(check, Math.min(2 * retryMs, CHALLENGE_RETRY_MAX_MS)),
      retryMs,
    )
    this.#send(check.member, PASSWORD_SIGNAL.challenge, check.nonce)
  }

  #receiveChallenge(check: PasswordCheck, nonce: Uint8Array): void {
    if (nonce.length !== PASSWORD_NONCE_BYTES) return this.dropped('malformed')
    if (nowMs() < check.nextAnswerAtMs) return this.dropped('rate-limited')
    check.nextAnswerAtMs = nowMs() + PROOF_INTERVAL_MS
    const isNew = check.theirNonce === undefined || !equalBytes(check.theirNonce, nonce)
    check.theirNonce = nonce
    if (this.#state !== 'accepted' && this.#state !== 'inside') return
    void this.#answer(check)
    if (!isNew || check.state !== 'different') return
    // The endpoint may have joined again with another password, before the edge saw it leave.
    check.state = 'challenged'
    this.#challenge(check)
  }

  async #answer({ member, theirNonce }: PasswordCheck): Promise<void> {
    if (theirNonce === undefined) return
    const { suite, identity } = this.#owner.parts
    const proof = await passwordProof(suite.hash, this.#key, identity, member, theirNonce)
    this.#send(member, PASSWORD_SIGNAL.proof, Uint8Array.of(...proof, ...theirNonce))
  }

  async #verify(check: PasswordCheck, answer: Uint8Array): Promise<void> {
    if (check.state !== 'challenged') return
    // If we have left and joined again, this may be a response to a challenge from our earlier
    // join. Such a response says nothing about the member's password.
    if (!equalBytes(answer.subarray(-PASSWORD_NONCE_BYTES), check.nonce))
      return this.dropped('stale')
    const proof = answer.subarray(0, -PASSWORD_NONCE_BYTES)
    check.state = 'verifying'
    const { member, nonce } = check
    const { suite, identity } = this.#owner.parts
    const expected = await passwordProof(suite.hash, this.#key, member, identity, nonce)
    // Compares hashes, so that timing reveals nothing about the expected proof.
    const isSame = equalBytes(await suite.hash.sha256(expected), await suite.hash.sha256(proof))
    if (!this.#checks.has(member)) return
    check.state = isSame ? 'same' : 'different'
    if (!isSame) this.dropped('mac')
    else if (this.#state === 'inside') this.#show(check)
    else this.#accept()
    this.#decide()
  }

  #send({ connectionId: to }: KnownMember, signal: number, bytes: Uint8Array): void {
    const { connection } = this.#room
    if (connection.machine.canReach(to))
      connection.dispatch({ kind: 'signal', to, payload: Uint8Array.of(signal, ...bytes) })
  }

  #accept(): void {
    if (this.#state !== 'challenging') return
    this.#state = 'accepted'
    this.#waitForProofs(OTHER_PROOFS_WAIT_MS)
    for (const check of this.#checks.values()) void this.#answer(check)
  }

  #waitForProofs(ms: number): void {
    clearTimeout(this.#proofTimer)
    this.#proofTimer = setTimeout(() => this.#decide(true), ms)
  }

  /**
   * Decides whether we may enter. It waits for proofs from all earlier members, so that an attacker
   * cannot lock us out by responding first.
   */
  #decide(isOverdue = false): void {
    const { machine, name } = this.#room.connection
    if (this.#state === 'connecting' || this.#state === 'inside' || machine.state !== 'joined')
      return
    const checks = [...this.#checks.values()]
    const earlier = new Set(
      checks
        .filter(({ isEarlier, member }) => isEarlier && member.attendance === 'present')
        .map(({ state }) => state),
    )
    if (!isOverdue && (earlier.has('challenged') || earlier.has('verifying'))) return
    if (this.#state === 'challenging' && earlier.has('different'))
      return this.#room.fail(wrongPasswordError(name))
    this.#accept()
    this.#state = 'inside'
    clearTimeout(this.#proofTimer)
    for (const check of checks) if (check.state === 'same') this.#show(check)
    this.#listener.entered(this.#hasEntered)
    this.#hasEntered = true
  }

  #show({ member, held }: PasswordCheck): void {
    // Links are looked up by connection id. A malicious edge may have assigned the same id to one
    // of its own peers in another room. If only a relay peer has claimed the id for someone else,
    // `Links.arrived` replaces that link.
    const link = this.#owner.links.all.get(member.connectionId)
    if (link !== undefined && !link.isUnverified && link.id !== member.id)
      return this.dropped('wrong-peer')
    this.proven.add(member)
    this.#listener.arrived(member)
    for (const frame of held.splice(0)) this.#listener.received(...frame)
  }
}
