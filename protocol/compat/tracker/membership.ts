// What the tracker remembers about one socket in one swarm, and how an announce changes that. The
// tracker's Durable Object saves each membership with its socket, so that it survives hibernation.
//
// An announce's offers go to consecutive members of the swarm, beginning at a *cursor* that wraps
// around the list of members. During a client's first announces (its *warm-up*), the cursor
// advances by the number of offers. A client that sends one offer each time therefore reaches
// members 7, 8, 9 and so on, and none of them twice. After the warm-up, the cursor is random, so
// that most announces leave nothing to save.

import { type Random, randomU32 } from '../../core/base/machine-interface.ts'
import { TRACKER_WARM_UP } from './limits.ts'
import type { Announce } from './requests.ts'

/** A cursor starts well below 2^30, so that V8 can store it as a small integer while it grows. */
const RANDOM_CURSOR_BITS = 28

export interface Membership {
  readonly peerId: string
  /** When this peer id first announced. Used to order sockets that claim the same id. */
  readonly sinceMs: number
  readonly isSeeder: boolean
  /** The number of announces that we have saved. It tells us when the warm-up is over. */
  readonly announces: number
  /** The cursor of the last announce that we saved. */
  readonly cursor: number
}

interface MembershipUpdate {
  readonly membership: Membership
  /** False if the membership is the same as before. */
  readonly mustSave: boolean
  /** Where the offers of this announce begin. */
  readonly cursor: number
}

export function isWarmingUp({ announces }: Membership): boolean {
  return announces < TRACKER_WARM_UP.announces
}

/** `previous` is undefined if the socket is new to the swarm. */
export function updateMembership(
  previous: Membership | undefined,
  { peerId, isSeeder, offers }: Announce,
  nowMs: number,
  random: Random,
): MembershipUpdate {
  const randomCursor = randomU32(random) >>> (32 - RANDOM_CURSOR_BITS)

  const isSamePeer = previous?.peerId === peerId
  if (isSamePeer && previous.isSeeder === isSeeder && !isWarmingUp(previous)) {
    return { membership: previous, mustSave: false, cursor: randomCursor }
  }

  const cursor = (previous?.cursor ?? randomCursor) + offers.length
  const membership = {
    peerId,
    sinceMs: isSamePeer ? previous.sinceMs : nowMs,
    isSeeder,
    announces: (previous?.announces ?? 0) + 1,
    cursor,
  }

  return { membership, mustSave: true, cursor }
}
