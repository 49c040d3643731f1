// Passes what happens in a signaling room (signaling-room.ts) on to the features that observe it,
// such as monitoring.

import type { Lease } from '../../protocol/core/access/lease.ts'
import type { DropReason } from '../../protocol/core/base/drops.ts'
import type { RoomEffect } from '../../protocol/core/room/server/host-interface.ts'
import type { Member } from '../../protocol/core/room/server/member.ts'
import { tryDecodeFeatureMessage } from '../../protocol/core/wire/feature-message.ts'
import type { JoinFrame } from '../../protocol/core/wire/frames.ts'
import { EdgeObject } from './edge-object.ts'
import type { ObservedRoom, Refusal, RoomObserver } from './feature.ts'

export class RoomObservers {
  readonly #byFeature = new Map<string, RoomObserver>()

  /** Offers the room to each enabled feature. */
  attachTo(room: ObservedRoom): void {
    for (const feature of EdgeObject.features) {
      const observer = feature.observeRoom?.(room)
      if (observer !== undefined) {
        this.#byFeature.set(feature.name, observer)
      }
    }
  }

  /** Returns the first feature's refusal, or undefined if all of them admit the peer. */
  checkJoin(join: JoinFrame, lease: Lease | undefined): Refusal | undefined {
    for (const observer of this.#byFeature.values()) {
      const refusal = observer.checkJoin?.(join, lease)
      if (refusal !== undefined) {
        return refusal
      }
    }

    return undefined
  }

  notify(effects: readonly RoomEffect[], nowMs: number): void {
    for (const observer of this.#byFeature.values()) {
      observer.observe(effects, nowMs)
    }
  }

  /** Hands a member's message to the feature that it names. Returns a reason if it is dropped. */
  deliver(from: Member, message: Uint8Array, nowMs: number): DropReason | undefined {
    const decoded = tryDecodeFeatureMessage(message)
    const observer = decoded && this.#byFeature.get(decoded.feature)
    if (decoded === undefined || observer?.onMemberMessage === undefined) {
      return 'unexpected'
    }

    return observer.onMemberMessage(from, decoded.bytes, nowMs)
  }

  /** Hands a feature's observer the data that another object of that feature has sent. */
  deliverObjectMessage(feature: string, data: unknown): void {
    this.#byFeature.get(feature)?.onObjectMessage?.(data)
  }
}
