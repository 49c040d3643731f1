// Applies the updates that reach this client before they are in the document's log at the edge:
// the *live* edits that the edge relays without storing them, and the updates of peers and tabs.
//
// A writer keeps each of them as *pending*, because its own edits may depend on it. If the update
// does not reach the log in time, the writer *adopts* it, which means that it appends the update in
// its author's place.

import type { AppendSchedule } from '../../protocol/documents/append-schedule.ts'
import type { DocBinding } from './doc-binding.ts'
import type { Membership } from './membership.ts'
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
  addPending(update: Uint8Array, adoptAtMs: number): void
}

export class UnloggedUpdates {
  readonly #options: Options

  constructor(options: Options) {
    this.#options = options
  }

  apply(update: Uint8Array, source: 'live' | SyncPeer): void {
    const { ports, binding, membership, appendSchedule } = this.#options
    if (binding.isDamaged) {
      return
    }

    if (decodeUpdate(update) === undefined) {
      return ports.onDropped('malformed')
    }

    const nowMs = ports.time.nowMs()
    if (!this.#admit(update, source, nowMs)) {
      return ports.onDropped('over-window')
    }

    // Yjs repeats all earlier deletions in a peer's reply, so many updates bring nothing new.
    const { mayBeNew } = binding.applyOne(update, source)
    if (mayBeNew && membership.isWriter && !binding.isDamaged) {
      this.#options.addPending(update, appendSchedule.chooseAdoptionTime(nowMs))
    }
  }

  /**
   * We may have to adopt any update that we apply, which uses up our storage budget. Adoptions
   * therefore have a daily allowance. Returns false if this update would exceed it.
   */
  #admit(update: Uint8Array, source: 'live' | SyncPeer, nowMs: number): boolean {
    const { appendSchedule } = this.#options
    if (source === 'live') {
      return appendSchedule.canAfford(update, nowMs)
    }

    // While we are offline, edits can reach us only through peers, so the allowance does not apply.
    // We adopt the overdue ones now, because they would count towards it at our next append.
    if (this.#options.isOffline()) {
      appendSchedule.adoptOverdue(nowMs)
      return true
    }

    const isFromOwnTab = isOtherTabs(source)
    return isFromOwnTab || appendSchedule.canAfford(update, nowMs)
  }
}
