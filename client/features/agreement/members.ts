// Checks the lists of members that the application passes to an agreement, and turns them into the
// sorted peer ids that a proposal holds. *Validators* are the members who vote.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { checkPeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { Ledger } from '../../../protocol/features/agreement/ledger.ts'
import { MEMBERS_MAX, VALIDATORS_MAX } from '../../../protocol/features/agreement/limits.ts'
import { sortPeers } from '../../../protocol/features/agreement/peer-order.ts'
import { getUsers } from '../../features/users/index.ts'
import type { BaseWaypost, Endpoint, FeatureHost } from '../../host/index.ts'
import type { MemberList } from './api.ts'
import { chooseDevice, type DeviceName } from './device-names.ts'

/** The members, and those of them who vote. */
interface Membership {
  readonly members: MemberList
  readonly validators?: MemberList | undefined
}

export function checkMembership(what: string, { members, validators }: Membership): void {
  checkList(what, 'members', members)
  if (validators !== undefined) {
    checkList(what, 'validators', validators)
  }
}

/** Throws if too many members would vote. */
export function checkValidatorCount(validators: MemberList): void {
  const size = countDistinct(validators)
  if (size > VALIDATORS_MAX) {
    throw new WaypostError('too-large', `at most ${VALIDATORS_MAX} members can vote, not ${size}`, {
      hint: 'Name a few members as `validators`. The others still append to DAGs and verify every decision.',
    })
  }
}

function countDistinct(members: MemberList): number {
  const names = members.map((member) =>
    typeof member === 'string' ? member : `user ${member.userId}`,
  )
  return new Set(names).size
}

function checkList(what: string, name: string, members: MemberList): void {
  if (!Array.isArray(members)) {
    throw new TypeError(`${what}: ${name} must be an array of peer ids or { userId }`)
  }

  for (const member of members) {
    if (typeof member?.userId !== 'string') {
      checkPeerId(member)
    }
  }

  const size = countDistinct(members)
  if (size === 0) {
    throw new RangeError(`${what}: ${name} must not be empty`)
  }

  if (size > MEMBERS_MAX) {
    throw new RangeError(
      `${what}: an agreement must have 1 to ${MEMBERS_MAX} members, not ${size}; other peers can read it without being members`,
    )
  }
}

/** A member list in the form in which it is signed, with sorted peer ids. */
export interface ResolvedMembership {
  readonly members: readonly string[]
  /** Empty if all members vote. */
  readonly validators: readonly string[]
  /** The device of each member who votes, in the same order. */
  readonly devices: readonly DeviceName[]
}

interface MemberIds {
  readonly id: string
  /** The ids of the identities that this one has replaced. */
  readonly previousIds: readonly string[]
}

/** Looks up the peer ids of the members that are given by their user ids. */
function findMemberIds(waypost: BaseWaypost, members: MemberList): Promise<MemberIds[]> {
  const resolve = async (member: MemberList[number]): Promise<MemberIds> => {
    if (typeof member === 'string') {
      return { id: member, previousIds: [] }
    }

    const { id, previousIds } = await getUsers(waypost).requireRecord(member.userId)
    return { id, previousIds }
  }

  return Promise.all(members.map(resolve))
}

/** Resolves to true if `peers` holds exactly the expected members, under any of their ids. */
export async function matchesMembers(
  waypost: BaseWaypost,
  expected: MemberList,
  peers: readonly string[],
): Promise<boolean> {
  const listedIds = new Set<string>()

  for (const member of await findMemberIds(waypost, expected)) {
    const listedId = [member.id, ...member.previousIds].find((id) => peers.includes(id))
    if (listedId === undefined) {
      return false
    }

    listedIds.add(listedId)
  }

  return listedIds.size === peers.length
}

/** `others` are the other endpoints in the room. A new agreement has no `ledger` yet. */
export async function resolveMembership(
  host: FeatureHost,
  membership: Membership,
  others: readonly Endpoint[],
  ledger?: Ledger,
): Promise<ResolvedMembership> {
  const members = await toSortedIds(host.waypost, membership.members)
  const namedValidators = membership.validators
    ? await toSortedIds(host.waypost, membership.validators)
    : remainingValidators(members, ledger)

  // If no validators are named, all members vote.
  const voters = namedValidators ?? members
  if (voters.length === 0 || voters.some((peer) => !members.includes(peer))) {
    throw new RangeError('the validators must be one or more of the members')
  }

  checkValidatorCount(voters)

  const devices = await Promise.all(voters.map((peer) => chooseDevice(host, peer, others, ledger)))
  return { members, validators: namedValidators ?? [], devices }
}

async function toSortedIds(waypost: BaseWaypost, list: MemberList): Promise<string[]> {
  const found = await findMemberIds(waypost, list)
  return sortPeers(found.map(({ id }) => id))
}

/**
 * Chooses the validators when the caller changes the members without naming any. If the current
 * list names validators, those who remain members are kept, so that a new member does not get a
 * vote by accident. Otherwise returns undefined, which means that all members vote.
 */
function remainingValidators(members: readonly string[], ledger?: Ledger): string[] | undefined {
  return ledger?.epoch.namesValidators
    ? ledger.epoch.validators.filter((peer) => members.includes(peer))
    : undefined
}
