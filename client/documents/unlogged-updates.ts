// Applies the updates that reach this client before they are in the document's log at the edge:
// the *live* edits that the edge relays without storing them, and the updates of peers and tabs.
//
// A writer keeps each of them as *pending*, because its own edits may depend on it. If the update
// does not reach the log in time, the writer *adopts* it, which means that it appends the update in
// its author's place.

import type { AppendSchedule } from '../../protocol/documents/append-schedule.ts'
import type { DocBinding } from './doc-binding.ts'
import type { Membership } from './membership.ts'
import type { UpdateOrigin } from './pending-set.ts'
import type { ReplicaPorts } from './replica-options.ts'
import { isOtherTabs, type SyncPeer } from './sync-peer.ts'
import { decodeUpdate } from './updates.ts'

interface Options {
  readonly ports: Pick<ReplicaPorts, 'time' | 'onDropped'>
  readonly binding: DocBinding
  readonly membership: Membership
  readonly appendSchedule: AppendSchedule
  /** True while this client is not in sync with the log. */
  isOffline(): boolean
  /** Keeps the update, so that we can adopt it if it is not in the log by `adoptAtMs`. */
  addPending(update: Uint8Array, origin: UpdateOrigin): void
  /** Another tab has sent an edit that we already have, perhaps as somebody else's. */
  onKnownOwnEdit(): void
}

export class UnloggedUpdates {
  readonly #options: Options

  constructor(options: Options) {
    this.#options = options
  }

  /** `mayBeOwn` is true if the edge may be relaying the edit from another tab of this device. */
  applyLive(update: Uint8Array, { mayBeOwn }: { mayBeOwn: boolean }): void {
    this.#apply(update, 'live', { isFromOtherDevice: !mayBeOwn })
  }

  applyFromPeer(update: Uint8Array, peer: SyncPeer): void {
    this.#apply(update, peer, { isFromOtherDevice: !isOtherTabs(peer) })
  }

  #apply(update: Uint8Array, source: 'live' | SyncPeer, origin: UpdateOrigin): void {
    const { ports, binding, membership, appendSchedule } = this.#options
    if (binding.isDamaged) {
      return
    }

    if (decodeUpdate(update) === undefined) {
      return ports.onDropped('malformed')
    }

    const nowMs = ports.time.nowMs()
    const isFromPeerOrTab = source !== 'live'
    const isFromOwnTab = isFromPeerOrTab && isOtherTabs(source)

    // Adopting an update uses up our storage budget, so adoptions have a daily allowance.
    if (isFromPeerOrTab && this.#options.isOffline()) {
      // Offline, edits have no other way to reach us, so the allowance does not apply. This call
      // adopts the overdue ones free of charge. Our next append would charge for them.
      appendSchedule.adoptOverdue(nowMs)
    } else if (!isFromOwnTab && !appendSchedule.canAfford(update, nowMs)) {
      return ports.onDropped('over-window')
    }

    // Yjs repeats all earlier deletions in a peer's reply, so many updates bring nothing new.
    const { mayBeNew } = binding.applyOne(update, source)

    // We check for damage again, because applying this very update may have caused it.
    if (mayBeNew && membership.isWriter && !binding.isDamaged) {
      const adoptAtMs = appendSchedule.chooseAdoptionTime(nowMs)
      this.#options.addPending(update, { ...origin, adoptAtMs })
    } else if (isFromOwnTab) {
      this.#options.onKnownOwnEdit()
    }
  }
}
