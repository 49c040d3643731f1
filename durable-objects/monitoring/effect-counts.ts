// Counts a room's relayed messages, refusals and failed deliveries. The room's state machine
// describes everything that it does as *effects*, so those are all that we need to look at.

import type { DropReason } from '../../protocol/core/base/drops.ts'
import type { RoomEffect } from '../../protocol/core/room/server/host-interface.ts'
import { FRAME } from '../../protocol/core/wire/frame-registry.ts'
import type { RoomMonitor } from '../../protocol/monitoring/room-monitor.ts'

/** Drop reasons that count as failed deliveries. All other reasons count as refusals. */
const UNDELIVERED_REASONS: ReadonlySet<DropReason> = new Set<DropReason>([
  'no-such-member',
  'slow-receiver',
])
/** Frames that the room relays from one member to others. */
const RELAYED_FRAMES: ReadonlySet<number | undefined> = new Set([
  FRAME.relay,
  FRAME.broadcast,
  FRAME.logged,
])

/** Returns true if the effect changed the counts. */
export function countEffect(monitor: Pick<RoomMonitor, 'count'>, effect: RoomEffect): boolean {
  switch (effect.kind) {
    case 'send':
    case 'sendAll':
      if (!RELAYED_FRAMES.has(effect.frame[0])) {
        return false
      }

      monitor.count('messages')
      monitor.count('bytes', effect.frame.length)
      return true

    case 'refuseJoin':
      monitor.count(`refused ${effect.code}`)
      return true

    case 'drop':
      if (UNDELIVERED_REASONS.has(effect.reason)) {
        monitor.count('dropped', effect.times)
      } else {
        monitor.count(`refused ${effect.reason}`)
      }
      return true

    default:
      return false
  }
}
