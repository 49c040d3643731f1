// Finds the key with which to *open* (decrypt) each frame that arrives in a room. The caller adds
// the frame, and gets the key, or the reason why there is none, in an `openWith` effect.
//
// If we have the key, we answer at once. Otherwise the frame goes to `WaitingFrames`, which fetches
// its key from other members. key-fetcher.ts calls `onKeyAnswer` when one of them answers.
//
// Any member can name a key that does not exist. If a sender's key never comes, we record it as
// that member's `unavailableKeyId`. While that is set, the sender is *suspect*: we ask only the
// sender itself for its keys, until one of them turns out to be real.

import type { Fetch } from './fetch.ts'
import { NO_KEY } from './frames.ts'
import type { RoomKeyEffect } from './host-interface.ts'
import type { Epoch, KeyStore } from './key-store.ts'
import type { LogProgress } from './log-progress.ts'
import type { MemberTable } from './members.ts'
import type { KeyFailure, MemberHash } from './types.ts'
import type { WaitingFrame, WaitingFrames } from './waiting-frames.ts'

interface DecryptRequestsOptions {
  readonly members: MemberTable
  readonly store: KeyStore
  readonly log: LogProgress
  readonly frames: WaitingFrames
  isConnected(): boolean
  /** An *epoch* is a series of keys. It has a time limit, which begins with its first use. */
  markUsed(epoch: Epoch, nowMs: number): void
  emit(effect: RoomKeyEffect): void
}

export class DecryptRequests {
  readonly #options: DecryptRequestsOptions

  constructor(options: DecryptRequestsOptions) {
    this.#options = options
  }

  add(frame: WaitingFrame, nowMs: number): void {
    const { store, frames, emit } = this.#options
    if (frame.frameKind === 'presence') {
      // The frame stays in the room's member list, so the store must keep its key for newcomers.
      store.presenceKeys.markUsed(frame.sender, frame.keyId, nowMs)
    }

    if (this.#tryToAnswer(frame, nowMs)) {
      return
    }

    frames.add(frame, nowMs)

    // An unreliable frame must not be delayed, so it fails now. We added it above only to have its
    // key fetched for later frames. That leads to a second answer, which the caller ignores.
    if (frame.frameKind === 'unreliable') {
      emit({ kind: 'openWith', token: frame.token, result: 'key-unavailable' })
    }
  }

  /** The room's key advances when a member joins, and waiting frames may need the new one. */
  retryAfterJoin(nowMs: number): void {
    // Presence frames are skipped, because a join yields no key for them, and a large room can have
    // one waiting for every member.
    this.#options.frames.removeWhere(
      (frame) => frame.frameKind !== 'presence' && this.#tryToAnswer(frame, nowMs),
    )
  }

  retryAll(nowMs: number): void {
    this.#options.frames.removeWhere((frame) => this.#tryToAnswer(frame, nowMs))
  }

  /** Hands out the frame's key, or the reason why there is none. Returns false if it must wait. */
  #tryToAnswer(frame: WaitingFrame, nowMs: number): boolean {
    const { store, markUsed, emit } = this.#options
    const { token, frameKind, keyId } = frame

    const keyOrFailure = store.keyFor(frameKind, keyId) ?? this.#reasonNotToFetch(frame)
    if (keyOrFailure === undefined) {
      return false
    }

    // There is no epoch if we lack the key, or if it is only a presence key.
    const [epoch] = store.epochsWith(keyId)
    if (epoch !== undefined) {
      markUsed(epoch, nowMs)
    }

    emit({ kind: 'openWith', token, result: keyOrFailure })
    return true
  }

  /** Returns why a missing key is not worth fetching, or undefined if it is. */
  #reasonNotToFetch({
    sender,
    frameKind,
    keyId,
    seen: seenBySender,
  }: WaitingFrame): KeyFailure | undefined {
    const { members, log, isConnected } = this.#options

    // A member's last presence frame stays in the list of members, for newcomers to read. They are
    // given its key even if it is from before their join, so that key is always worth fetching.
    if (frameKind === 'presence') {
      return undefined
    }

    // The sender had not seen us join, so it sealed the frame under a key that is not for us. We
    // can tell only while connected, because we learn where our join is when we enter the room.
    if (isConnected() && log.isBeforeOurJoin(seenBySender)) {
      return 'not-for-us'
    }

    // With such a frame, a sender only says that we may have missed a message. Nobody can open it.
    if (keyId === NO_KEY) {
      return 'key-unavailable'
    }

    const failedKeyId = members.find(sender)?.unavailableKeyId
    if (failedKeyId === keyId) {
      return 'key-unavailable'
    }

    // If a suspect sender has left, there is nobody whom we may ask.
    const isSuspect = failedKeyId !== undefined
    const hasLeft = members.findPresent(sender) === undefined
    return isSuspect && hasLeft ? 'key-unavailable' : undefined
  }

  // ---- keys that do not come --------------------------------------------------------------------

  /** Called when a member has answered a fetch. If `isAccepted`, its keys are in the store. */
  onKeyAnswer(from: MemberHash, fetch: Fetch, isAccepted: boolean, nowMs: number): void {
    const { members, frames } = this.#options
    this.retryAll(nowMs)

    // `source` is the member that announced or used the key. A real key clears it of suspicion.
    const { source, wanted } = fetch.options
    const member = isAccepted && source !== undefined ? members.find(source) : undefined
    if (member !== undefined) {
      member.unavailableKeyId = undefined
    }

    // `retryAll` has removed the frames that the answer helped. Nobody can give a better answer
    // than the source, so we give up on its remaining frames for this key.
    if (from === source) {
      this.fail(frames.removeWhere((frame) => frame.sender === source && frame.keyId === wanted))
    }
  }

  /** Reports the frames as unreadable, and makes their senders suspect. */
  fail(frames: readonly WaitingFrame[]): void {
    const { members, emit } = this.#options

    for (const { token, sender, keyId } of frames) {
      const member = members.find(sender)
      if (member !== undefined) {
        member.unavailableKeyId = keyId
      }

      emit({ kind: 'openWith', token, result: 'key-unavailable' })
    }
  }
}
