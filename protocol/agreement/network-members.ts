// Chooses the members that the edge proposes for a network's agreement.

import { changesMax } from './ledger.ts'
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

export interface Applicant {
  readonly peer: string
  readonly userId: string | undefined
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
  ageMs: number,
): readonly string[] | undefined {
  // Existing members rank above all other applicants, so that a member does not lose its membership
  // by reconnecting.
  const ageOf = ({ peer, connectedForMs }: Applicant) =>
    connectedForMs + (members.includes(peer) ? 2 ** 40 : 0)
  const wanted = new Set<string>()
  const counts = new Map<string, number>()

  for (const applicant of connected
    .filter((each) => ageOf(each) >= ageMs)
    .sort((a, b) => ageOf(b) - ageOf(a))) {
    const { peer, userId, block } = applicant
    const group = userId === undefined ? `block/${block || peer}` : `user/${userId}`
    const count = counts.get(group) ?? 0

    if (wanted.has(peer) || wanted.size === VALIDATORS_MAX) {
      continue
    }

    if (count < (userId === undefined ? BLOCK_MEMBERS_MAX : 1)) {
      wanted.add(peer)
    }

    counts.set(group, count + 1)
  }

  if (members.length === 0) {
    return wanted.size < NETWORK_MEMBERS_MIN ? undefined : [...wanted]
  }

  // Remove absent members first, because each of them brings the agreement closer to losing its
  // quorum.
  const leaving = members
    .filter((peer) => !wanted.has(peer))
    .slice(0, members.length - NETWORK_MEMBERS_MIN)
  const joining = [...wanted].filter((peer) => !members.includes(peer))
  const changes = [...leaving, ...joining].slice(0, changesMax(members.length))
  if (changes.length === 0) {
    return undefined
  }

  return [
    ...members.filter((peer) => !changes.includes(peer)),
    ...changes.filter((peer) => wanted.has(peer)),
  ]
}
