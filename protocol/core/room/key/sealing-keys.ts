// Hands out the keys with which we *seal* (encrypt and sign) the frames that we send to a room.
//
// A room replaces its secret from time to time, for example after a member has left. The keys that
// come from one secret are an *epoch*. After every input, machine.ts calls `serve` with the epoch
// under which we may send. If there is none, reliable frames and presence updates wait, and
// unreliable frames are dropped.

import type { Random } from '../../base/machine-interface.ts'
import { NEVER } from '../../base/units.ts'
import type { FrameKey } from './crypto/schedule.ts'
import type { Epochs } from './epochs.ts'
import type { RoomKeyEffect, SendingRule, WaitingSender } from './host-interface.ts'
import type { Epoch, KeyStore } from './key-store.ts'
import { PRESENCE_EPOCHS } from './limits.ts'
import type { LogProgress } from './log-progress.ts'
import type { FrameKind } from './types.ts'

interface SealingKeysOptions {
  /** The hash that identifies us among the room's members. */
  readonly self: string
  readonly store: KeyStore
  readonly log: LogProgress
  /** Counts the epochs that we have gone through so far. */
  readonly epochs: Pick<Epochs, 'count'>
  readonly random: Random
  /** An epoch may be used for a limited time, which begins with its first use. */
  markUsed(epoch: Epoch, nowMs: number): void
  emit(effect: RoomKeyEffect): void
}

export class SealingKeys {
  readonly #options: SealingKeysOptions
  #waitingSenders: WaitingSender[] = []
  /** True if we have dropped an unreliable frame since we last had a usable key. */
  #isDroppingFrames = false
  /** When `epochs.count` reaches this number, our presence is sealed again. */
  #resealAtEpoch = NEVER

  constructor(options: SealingKeysOptions) {
    this.#options = options
  }

  /** True if a frame of the application is waiting for a key, or was dropped for lack of one. */
  get hasWaitingSender(): boolean {
    return this.#waitingSenders.length > 0 || this.#isDroppingFrames
  }

  get needsKeyWithoutFormerMembers(): boolean {
    return this.#waitingSenders.some(({ withoutFormerMembers }) => withoutFormerMembers)
  }

  request(sender: WaitingSender): void {
    this.#waitingSenders.push(sender)
  }

  cancel(token: number): void {
    this.#waitingSenders = this.#waitingSenders.filter((sender) => sender.token !== token)
  }

  /** Hands the usable key, if there is one, to the frames that wait to be sealed. */
  serve(usable: Epoch | undefined, nowMs: number): void {
    const { log, emit } = this.#options
    if (usable !== undefined) {
      this.#isDroppingFrames = false
    }

    const waiting: WaitingSender[] = []
    for (const sender of this.#waitingSenders) {
      const { token, frameKind } = sender

      if (usable !== undefined && meetsSendingRule(usable, sender)) {
        const key = this.#takeKey(usable, frameKind, nowMs)
        emit({ kind: 'sealWith', token, key, seen: log.lastSeen })
      } else if (frameKind === 'unreliable') {
        // An unreliable frame must not be delayed. An answer without a key makes the host drop it.
        this.#isDroppingFrames = true
        emit({ kind: 'sealWith', token, key: undefined, seen: log.lastSeen })
      } else {
        waiting.push(sender)
      }
    }

    this.#waitingSenders = waiting
  }

  /** Returns the key with which to seal a frame, and records that the epoch is in use. */
  #takeKey(epoch: Epoch, frameKind: FrameKind, nowMs: number): FrameKey {
    const { self, store, epochs, random, markUsed } = this.#options
    markUsed(epoch, nowMs)

    if (frameKind !== 'presence') {
      return epoch.chain.newest
    }

    // Presence has a separate key. The store must know which one we use, so that it keeps that key.
    store.notePresence(self, epoch.chain.presence.id, nowMs)

    // The random factor keeps the members from all sealing their presence again in the same epoch.
    this.#resealAtEpoch = epochs.count + PRESENCE_EPOCHS * (1 + random())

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

/** Some frames may only be sealed with a key that nobody outside the room holds. */
export function meetsSendingRule(epoch: Epoch, { withoutFormerMembers }: SendingRule): boolean {
  const isHeldOnlyByMembers = epoch.outsiders.size === 0
  return isHeldOnlyByMembers || !withoutFormerMembers
}
