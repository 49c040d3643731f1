// The members of an agreement vote on which values its keys have. Most keys belong to the
// application. This file describes the built-in ones, which govern the agreement itself.

import { isPeerId } from '../../core/identity/peer-id.ts'
import type { SignedProposal } from './types.ts'

export type KeyKind =
  /** `founding` creates the agreement, and lists the edge and the first members. */
  | 'founding'
  /** `members` replaces the list of members. */
  | 'members'
  /** `owner` names a peer who moderates, or nobody. */
  | 'owner'
  /** `ban/<peer or user>` imposes or lifts a ban. */
  | 'ban'
  /** `role/<peer>` gives a peer a role, such as `moderator`. */
  | 'role'
  /** `device/<member>` names the device from which the member votes on later decisions. */
  | 'device'
  /** `withdrawn/<member>/<proposal id>` closes one of the member's proposals. */
  | 'withdrawn'
  | 'application'

const PREFIXES = ['ban', 'role', 'device', 'withdrawn'] as const
/** Matches 16 bytes in canonical base64url. */
const DEVICE_NAME = /^[\w-]{21}[AQgw]$/

export function kindOfKey(key: string): KeyKind {
  if (key === 'founding' || key === 'members' || key === 'owner') {
    return key
  }

  return PREFIXES.find((prefix) => key.startsWith(`${prefix}/`)) ?? 'application'
}

function isOneOf(key: string, kinds: readonly KeyKind[]): boolean {
  return kinds.includes(kindOfKey(key))
}

/** True if the key's value is a list of peer ids. */
export function isMemberListKey(key: string): boolean {
  return isOneOf(key, ['founding', 'members'])
}

/** True if the key has a small value that the agreement's own rules read. */
export function isRuleKey(key: string): boolean {
  return isOneOf(key, ['owner', 'ban', 'role', 'device', 'withdrawn'])
}

/** True if only the member named in the key may propose it. The others always approve it. */
export function isHousekeepingKey(key: string): boolean {
  return isOneOf(key, ['device', 'withdrawn'])
}

/** True if the key belongs to another feature, such as the DAG, and not to the application. */
export const isFeatureKey = (key: string): boolean => key.startsWith('waypost/')

/** True if only a moderator may propose the key. Proposing a new `owner` takes no such role. */
export function needsModerator(key: string): boolean {
  return isOneOf(key, ['members', 'ban', 'role'])
}

/** True if a decision on the key changes who takes part. */
export function changesMembership(key: string): boolean {
  return isOneOf(key, ['members', 'ban'])
}

/** Returns the member that a `device/…` or `withdrawn/…` key is about. */
export function memberInKey(key: string): string | undefined {
  return key.split('/')[1]
}

export function withdrawalKey({ proposer, id }: SignedProposal): string {
  return `withdrawn/${proposer}/${id}`
}

/** Returns true if an existing agreement may decide this value for the key. */
export function isValidValue(key: string, value: unknown): boolean {
  switch (kindOfKey(key)) {
    case 'founding':
      return false // An agreement cannot be founded again.

    case 'owner':
      return value === null || isPeerId(value as string)

    case 'ban':
      return typeof value === 'boolean'

    case 'role':
      return isPeerId(key.slice('role/'.length)) && (value === null || typeof value === 'string')

    case 'device':
      return key.split('/').length === 2 && typeof value === 'string' && DEVICE_NAME.test(value)

    case 'withdrawn':
      return value === null

    case 'members': // The decoder has already checked the list.
    case 'application':
      return true
  }
}
