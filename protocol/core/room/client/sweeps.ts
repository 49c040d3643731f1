// Decides which members send *sweeps*. A room has no timers, so it relies on these frames to prompt
// it to remove the members that are gone. It answers a sweep at once, with its time, so a sweep
// also serves as a ping and corrects our estimate of the room's clock.

import type { Random } from '../../base/machine-interface.ts'
import { SWEEPERS } from '../server/limits.ts'
import type { Roster } from './roster.ts'

/** Decides at random, so that about `SWEEPERS` members sweep however large the room is. */
export function isOurTurnToSweep(roster: Roster, random: Random): boolean {
  const hasOtherMembers = roster.size > 0
  const countIncludingUs = roster.presentCount + 1
  return hasOtherMembers && random() * countIncludingUs <= SWEEPERS
}

/** True in a room so small that it is always every member's turn. */
export function doesEveryoneSweep(roster: Roster): boolean {
  return roster.presentCount < SWEEPERS
}
