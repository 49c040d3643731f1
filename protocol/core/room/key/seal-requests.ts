// Hands out the keys with which we *seal* (encrypt and sign) the frames that we send to a room.
//
// A room replaces its secret from time to time, for example after a member has left. The keys that
// come from one secret are an *epoch*: a chain of message keys that grows with each join, and one
// key for *presence*, the state that we publish in the room's member list.
//
// After every input, machine.ts calls `serve` with the epoch under which we may send. If there is
// none, reliable frames and presence updates wait, and unreliable frames are dropped.

import type { Random } from '../../base/machine-interface.ts'
import { NEVER } from '../../base/units.ts'
import type { FrameKey } from './crypto/schedule.ts'
import type { RoomKeyEffect, SealRequest, SendingRule } from './host-interface.ts'
import type { Epoch, KeyStore } from './key-store.ts'
import { RESEAL_PRESENCE_AFTER_EPOCHS } from './limits.ts'
import type { LogProgress } from './log-progress.ts'
import type { FrameKind, MemberHash } from './types.ts'

interface SealRequestsOptions {
  readonly selfHash: MemberHash
  readonly store: KeyStore
  /** Each frame says which join we had last seen, so that newcomers know if it is for them. */
  readonly log: LogProgress
  /** Counts the epochs that we have gone through so far. */
  readonly epochs: { readonly count: number }
  readonly random: Random
  /** An epoch may be used for a limited time, which begins with its first use. */
  markUsed(epoch: Epoch, nowMs: number): void
  emit(effect: RoomKeyEffect): void
}

export class SealRequests {
  readonly #options: SealRequestsOptions
  #waiting: SealRequest[] = []
  /** True if we have dropped an unreliable frame since we last had a usable key. */
  #isDroppingFrames = false
  /** When `epochs.count` reaches this number, our presence is sealed again. */
  #resealAtEpoch = NEVER

  constructor(options: SealRequestsOptions) {
    this.#options = options
  }

  /** True if a frame of the application is waiting for a key, or was dropped for lack of one. */
  get needsKey(): boolean {
    return this.#waiting.length > 0 || this.#isDroppingFrames
  }

  get needsKeyWithoutFormerMembers(): boolean {
    return this.#waiting.some(({ withoutFormerMembers }) => withoutFormerMembers)
  }

  add(request: SealRequest): void {
    this.#waiting.push(request)
  }

  /** `token` is the id of a request. */
  cancel(token: number): void {
    this.#waiting = this.#waiting.filter((request) => request.token !== token)
  }

  /** Hands the usable key, if there is one, to the frames that wait to be sealed. */
  serve(usable: Epoch | undefined, nowMs: number): void {
    const { log, emit } = this.#options
    if (usable !== undefined) {
      this.#isDroppingFrames = false
    }

    const stillWaiting: SealRequest[] = []
    for (const request of this.#waiting) {
      const { token, frameKind } = request

      if (usable !== undefined && meetsSendingRule(usable, request)) {
        const key = this.#handOutKey(usable, frameKind, nowMs)
        emit({ kind: 'sealWith', token, key, seen: log.lastSeen })
      } else if (frameKind === 'unreliable') {
        // An unreliable frame must not be delayed. An answer without a key makes the host drop it.
        this.#isDroppingFrames = true
        emit({ kind: 'sealWith', token, key: undefined, seen: log.lastSeen })
      } else {
        stillWaiting.push(request)
      }
    }

    this.#waiting = stillWaiting
  }

  /** Returns the key with which to seal a frame, and records that the epoch is in use. */
  #handOutKey(epoch: Epoch, frameKind: FrameKind, nowMs: number): FrameKey {
    this.#options.markUsed(epoch, nowMs)

    return frameKind === 'presence' ? this.#handOutPresenceKey(epoch, nowMs) : epoch.chain.newest
  }

  /** Keeps the store from erasing the key, and plans when to replace it. */
  #handOutPresenceKey(epoch: Epoch, nowMs: number): FrameKey {
    const { selfHash, store, epochs, random } = this.#options
    store.presenceKeys.markUsed(selfHash, epoch.chain.presence.id, nowMs)

    // The random factor keeps the members from all sealing their presence again in the same epoch.
    this.#resealAtEpoch = epochs.count + RESEAL_PRESENCE_AFTER_EPOCHS * (1 + random())

    return epoch.chain.presence
  }

  /**
   * Our sealed presence stays in the room's member list until we replace it, and everyone needs its
   * key for that long. We seal it again now and then, so that old keys can be erased.
   */
  resealPresenceIfDue(): void {
    const { epochs, emit } = this.#options
    if (epochs.count >= this.#resealAtEpoch) {
      this.#resealAtEpoch = NEVER
      emit({ kind: 'resealPresence' })
    }
  }
}

/** Some frames may only be sealed with a key that no former member holds. */
export function meetsSendingRule(epoch: Epoch, { withoutFormerMembers }: SendingRule): boolean {
  return !withoutFormerMembers || epoch.outsiders.size === 0
}
