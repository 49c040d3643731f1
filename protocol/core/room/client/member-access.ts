// What the application has granted to a room's member. An edge with access control states this in
// an `access` frame, and the other members enforce it.

import type { AccessFrame } from '../../wire/frames.ts'

/**
 * What the application has granted to a member, on an edge with access control.
 * @hidden
 */
export interface MemberAccess extends Pick<AccessFrame, 'denied' | 'user'> {
  readonly userId?: string | undefined
  readonly claims?: Record<string, unknown>

  // The client sets these two itself (client/core/host/impostors.ts).

  /** True if the member's key contradicts the user that the edge has named. It has no rights. */
  readonly isImpostor?: boolean
  /** The user that the edge has named for an impostor. */
  readonly statedUserId?: string | undefined
}

/** The frame's `user` holds `userId` and `claims` as JSON. Returns undefined if that is invalid. */
export function toMemberAccess({ denied, user }: AccessFrame): MemberAccess | undefined {
  try {
    const fields: Pick<MemberAccess, 'userId' | 'claims'> = JSON.parse(user)
    return { ...fields, denied, user }
  } catch {
    return undefined
  }
}

/** Returns true if the member lacks a right, which is given as a bit of `DENIED`. */
export function lacks(member: { access?: MemberAccess | undefined }, right: number): boolean {
  return ((member.access?.denied ?? 0) & right) !== 0
}
