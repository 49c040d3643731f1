// What the application has granted to a room's member. An edge with access control states this in
// an `access` frame, and the other members enforce it.

import type { AccessFrame } from '../../wire/frames.ts'

/**
 * What the application has granted to a member, on an edge with access control.
 * @hidden
 */
export interface MemberAccess extends Pick<AccessFrame, 'denied' | 'user'> {
  readonly userId?: string | undefined
  readonly claims?: Record<string, unknown> | undefined

  // The client sets these two itself (client/core/host/impostors.ts).

  /** True if the member's key contradicts the user that the edge has named. It has no rights. */
  readonly isImpostor?: boolean
  /** For an impostor, the access that the edge has stated. */
  readonly stated?: MemberAccess
}

/** The frame's `user` holds `userId` and `claims` as JSON. Returns undefined if that is invalid. */
export function toMemberAccess({ denied, user }: AccessFrame): MemberAccess | undefined {
  try {
    // A malicious edge must not be able to set any other field. Nor may it name a user with a value
    // such as `['ada']`, which looks like an id when it is shown, but has no key to be checked.
    const { userId, claims } = JSON.parse(user)
    const isValid = userId === undefined || typeof userId === 'string'
    return isValid ? { denied, user, userId, claims } : undefined
  } catch {
    return undefined
  }
}

/** Returns true if the member lacks a right, which is given as a bit of `DENIED`. */
export function lacks(member: { access?: MemberAccess | undefined }, right: number): boolean {
  return ((member.access?.denied ?? 0) & right) !== 0
}
