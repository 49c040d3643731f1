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
 * first list. A peer must have been connected for `connectedMinMs` to become a member.
 */
export function nextMembers(
  members: readonly string[],
  connected: readonly Applicant[],
  connectedMinMs: number,
): readonly string[] | undefined {
  const chosen = chooseApplicants(members, connected, connectedMinMs)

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
  const changesMax = memberChangesMax(members.length)
  const removed = leaving.slice(0, changesMax)
  const added = joining.slice(0, changesMax - removed.length)
  if (removed.length === 0 && added.length === 0) {
    return undefined
  }

  const staying = members.filter((peer) => !removed.includes(peer))
  return [...staying, ...added]
}

/** Chooses the longest-connected applicants, within the limits per user and per address block. */
function chooseApplicants(
  members: readonly string[],
  connected: readonly Applicant[],
  connectedMinMs: number,
): Set<string> {
  // Current members come first, so that they do not lose their membership by reconnecting.
  const oldestFirst = connected.toSorted((a, b) => b.connectedForMs - a.connectedForMs)
  const current = oldestFirst.filter(({ peer }) => members.includes(peer))
  const newcomers = oldestFirst.filter(
    ({ peer, connectedForMs }) => !members.includes(peer) && connectedForMs >= connectedMinMs,
  )

  const chosen = new Set<string>()
  const applicantsByQuota = new Map<string, number>()

  for (const applicant of [...current, ...newcomers]) {
    const isListFull = chosen.size === VALIDATORS_MAX
    if (isListFull || chosen.has(applicant.peer)) {
      continue
    }

    const quota = findQuota(applicant)
    const earlierApplicants = applicantsByQuota.get(quota.key) ?? 0
    if (earlierApplicants < quota.membersMax) {
      chosen.add(applicant.peer)
    }

    applicantsByQuota.set(quota.key, earlierApplicants + 1)
  }

  return chosen
}

/** Applicants with the same key share a quota: that of their user, or else of their block. */
function findQuota({ peer, userId, block }: Applicant): { key: string; membersMax: number } {
  if (userId !== undefined) {
    return { key: `user/${userId}`, membersMax: 1 }
  }

  // A peer whose address is unknown counts as a block of its own.
  return { key: `block/${block || peer}`, membersMax: BLOCK_MEMBERS_MAX }
}
