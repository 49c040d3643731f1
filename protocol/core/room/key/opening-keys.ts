// Finds the key with which to *open* (decrypt) each frame that arrives in a room. The caller makes
// a `request`, and gets the key, or the reason why there is none, in an `openWith` effect.
//
// If we have the key, we answer at once. Otherwise the frame waits while its key is fetched from
// other members, unless we can tell that it will not come. machine.ts calls `retryAll` when a key
// has arrived.

import type { FetchOptions } from './fetch.ts'
import { NO_KEY } from './frames.ts'
import type { RoomKeyEffect } from './host-interface.ts'
import type { Epoch, KeyStore } from './key-store.ts'
import type { LogProgress } from './log-progress.ts'
import type { MemberTable } from './members.ts'
import type { KeyFailure } from './types.ts'
import type { WaitingFrame, WaitingFrames } from './waiting-frames.ts'

interface OpeningKeysOptions {
  readonly members: MemberTable
  readonly store: KeyStore
  readonly log: LogProgress
  readonly frames: WaitingFrames
  isConnected(): boolean
  /** Starts the time for which this series of keys may be used, if it has not started yet. */
  markUsed(epoch: Epoch, nowMs: number): void
  emit(effect: RoomKeyEffect): void
}

export class OpeningKeys {
  readonly #options: OpeningKeysOptions

  constructor(options: OpeningKeysOptions) {
    this.#options = options
  }

  request(frame: WaitingFrame, nowMs: number): void {
    const { store, frames, emit } = this.#options
    if (frame.frameKind === 'presence') {
      store.notePresence(frame.sender, frame.keyId, nowMs)
    }

    if (this.#tryToAnswer(frame, nowMs)) {
      return
    }

    // An unreliable frame is given up at once, but its key is fetched for the sake of later ones.
    frames.add(frame, nowMs)

    if (frame.frameKind === 'unreliable') {
      emit({ kind: 'openWith', token: frame.token, key: 'key-unavailable' })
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

    const [epoch] = store.withKey(keyId)
    if (epoch !== undefined) {
      markUsed(epoch, nowMs)
    }

    emit({ kind: 'openWith', token, key: keyOrFailure })
    return true
  }

  /** Returns why a missing key is not worth fetching, or undefined if it is. */
  #reasonNotToFetch({ sender, frameKind, keyId, seen }: WaitingFrame): KeyFailure | undefined {
    const { members, log, isConnected } = this.#options

    // A member's last presence frame stays in the list of members, for newcomers to read. They are
    // given its key even if it is from before their join, so that key is always worth fetching.
    if (frameKind === 'presence') {
      return undefined
    }

    // The sender had not seen us join, so it sealed the frame under a key that is not for us.
    if (isConnected() && log.isBeforeOurJoin(seen)) {
      return 'not-for-us'
    }

    // With such a frame, a sender only says that we may have missed a message. Nobody can open it.
    if (keyId === NO_KEY) {
      return 'key-unavailable'
    }

    // We give up if we have failed to get this key before, or if the only member that we may ask
    // has left.
    const failedKeyId = members.known(sender)?.unavailableKeyId
    const hasNobodyToAsk = failedKeyId !== undefined && members.present(sender) === undefined
    return failedKeyId === keyId || hasNobodyToAsk ? 'key-unavailable' : undefined
  }

  // ---- keys that do not come --------------------------------------------------------------------
  //
  // Any member can name a key that does not exist. Once a sender has done so, we ask nobody else
  // for its keys, until one of them turns out to be real.

  /** Called when we have obtained a key that this member has used or announced. */
  trust(source: string): void {
    const member = this.#options.members.known(source)
    if (member !== undefined) {
      member.unavailableKeyId = undefined
    }
  }

  /** Called when the member that used a key has answered. Its frames that still wait are lost. */
  failUnanswered({ source, wanted }: FetchOptions): void {
    const { frames } = this.#options
    this.fail(frames.removeWhere(({ sender, keyId }) => sender === source && keyId === wanted))
  }

  /** Reports the frames as unreadable, and remembers that their senders named unavailable keys. */
  fail(frames: readonly WaitingFrame[]): void {
    const { members, emit } = this.#options

    for (const { token, sender, keyId } of frames) {
      const member = members.known(sender)
      if (member !== undefined) {
        member.unavailableKeyId = keyId
      }

      emit({ kind: 'openWith', token, key: 'key-unavailable' })
    }
  }
}
