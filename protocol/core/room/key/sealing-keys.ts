// Answers the host's requests for the keys with which it *seals* (encrypts and signs) our frames.
// After every input, machine.ts passes the *epoch* (the series of keys) under which we may send, if
// there is one. Until there is, reliable frames and presence wait, and unreliable ones are dropped.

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
  /** Our own member hash. */
  readonly self: string
  readonly store: KeyStore
  readonly log: LogProgress
  readonly epochs: Pick<Epochs, 'count'>
  readonly random: Random
  /** Starts the time for which the epoch may be used, if it has not started yet. */
  markUsed(epoch: Epoch, nowMs: number): void
  emit(effect: RoomKeyEffect): void
}

export class SealingKeys {
  readonly #options: SealingKeysOptions
  #waitingSenders: WaitingSender[] = []
  /** True if we have dropped an unreliable frame since we last had a usable key. */
  #isDroppingFrames = false
  /** The count of epochs at which our presence must be sealed with a newer key. */
  #resealAtEpoch = NEVER

  constructor(options: SealingKeysOptions) {
    this.#options = options
  }

  /** True if the application wants to send, but has not been given a key. */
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
        this.#isDroppingFrames = false
        const key = this.#takeKey(usable, frameKind, nowMs)
        emit({ kind: 'sealWith', token, key, seen: log.lastSeen })
      } else if (frameKind === 'unreliable') {
        // An unreliable frame is dropped rather than delayed.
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

    store.notePresence(self, epoch.chain.presence.id, nowMs)

    // The random factor keeps the members from all sealing their presence again in the same epoch.
    this.#resealAtEpoch = epochs.count + PRESENCE_EPOCHS * (1 + random())

    return epoch.chain.presence
  }

  /** Our presence in the roster would otherwise keep its old key in use for ever. */
  resealPresenceIfDue(): void {
    const { epochs, emit } = this.#options
    if (epochs.count >= this.#resealAtEpoch) {
      this.#resealAtEpoch = NEVER
      emit({ kind: 'resealPresence' })
    }
  }
}

/** True if the epoch's keys meet the sender's condition. */
export function meetsSendingRule(epoch: Epoch, { withoutFormerMembers }: SendingRule): boolean {
  return !withoutFormerMembers || epoch.outsiders.size === 0
}
