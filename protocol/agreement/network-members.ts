// Chooses the members of a network-wide agreement. In such an agreement the edge proposes the
// member list, and picks the peers that have been connected the longest. Limits per user and per
// address block keep one party from taking over the vote.

import { memberChangesMax } from './ledger.ts'
import { VALIDATORS_MAX } from './limits.ts'

/**
 * Minimum size of a network's first member list. Four is the smallest group that can tolerate one
 * malicious member.
 */
const NETWORK_MEMBERS_MIN = 4
/**
 * Maximum number of network members from one IP address block, unless tokens identify their users.
 */
const BLOCK_MEMBERS_MAX = 4

/** A connected peer that could become a member. */
export interface Applicant {
  readonly peer: string
  readonly userId: string | undefined
  /** A hash of the peer's block of IP addresses. Empty if the address is unknown. */
  readonly block: string
  readonly connectedForMs: number
}

/**
 * Returns the next member list, or undefined if it should not change. `members` is empty before the
 * first list.
 */
export function nextMembers(
  members: readonly string[],
  connected: readonly Applicant[],
  ageMinMs: number,
): readonly string[] | undefined {
  const chosen = chooseApplicants(members, connected, ageMinMs)

  if (members.length === 0) {
    return chosen.size < NETWORK_MEMBERS_MIN ? undefined : [...chosen]
  }

  // Remove absent members first, because each of them brings the agreement closer to losing its
  // quorum. The list never shrinks below the minimum, though.
  const leaving = members
    .filter((peer) => !chosen.has(peer))
    .slice(0, members.length - NETWORK_MEMBERS_MIN)
  const joining = [...chosen].filter((peer) => !members.includes(peer))

  // Only a few members may change at once, so some of these have to wait for the next list.
  const changes = [...leaving, ...joining].slice(0, memberChangesMax(members.length))
  if (changes.length === 0) {
    return undefined
  }

  const staying = members.filter((peer) => !changes.includes(peer))
  const added = joining.filter((peer) => changes.includes(peer))
  return [...staying, ...added]
}

/** Chooses the longest-connected applicants, within the limits per user and per address block. */
function chooseApplicants(
  members: readonly string[],
  connected: readonly Applicant[],
  ageMinMs: number,
): Set<string> {
  // Current members come first, so that they do not lose their membership by reconnecting.
  const oldestFirst = connected.toSorted((a, b) => b.connectedForMs - a.connectedForMs)
  const current = oldestFirst.filter(({ peer }) => members.includes(peer))
  const newcomers = oldestFirst.filter(
    ({ peer, connectedForMs }) => !members.includes(peer) && connectedForMs >= ageMinMs,
  )

  const chosen = new Set<string>()
  const groupSizes = new Map<string, number>()

  for (const { peer, userId, block } of [...current, ...newcomers]) {
    if (chosen.has(peer) || chosen.size === VALIDATORS_MAX) {
      continue
    }

    // A peer with neither a user nor a known address is in a group of its own.
    const group = userId === undefined ? `block/${block || peer}` : `user/${userId}`
    const groupSize = groupSizes.get(group) ?? 0
    const groupSizeMax = userId === undefined ? BLOCK_MEMBERS_MAX : 1
    if (groupSize < groupSizeMax) {
      chosen.add(peer)
    }

    groupSizes.set(group, groupSize + 1)
  }

  return chosen
}
