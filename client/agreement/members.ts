// Turns the application's list of members into peer ids, and chooses the device from which each
// member votes.
//
// All devices of a member share its key, so two of them could sign conflicting votes. A member list
// therefore names one device for each *validator*, which is a member who votes.

import { ORIGINAL_DEVICE } from '../../protocol/agreement/epoch.ts'
import type { Ledger } from '../../protocol/agreement/ledger.ts'
import { MEMBERS_MAX, VALIDATORS_MAX } from '../../protocol/agreement/limits.ts'
import { sortPeers } from '../../protocol/agreement/peer-order.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { checkPeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { SESSION_BYTES } from '../../protocol/core/wire/frame-registry.ts'
import type { Endpoint, FeatureHost, Waypost } from '../core/index.ts'
import { getUsers } from '../users/index.ts'
import type { MemberList } from './api.ts'

/**
 * How a member list names a device. It is one of three things:
 *
 * - the id of one of the device's connections, if the device was in the room
 * - its device id, shortened to the same size, if only the edge's user directory knows it
 * - `ORIGINAL_DEVICE`, which means the device that generated the member's identity
 */
type DeviceName = string

const DEVICE_NAME_BYTES = SESSION_BYTES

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
function findMemberIds(waypost: Waypost, members: MemberList): Promise<MemberIds[]> {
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
  waypost: Waypost,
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

async function toSortedIds(waypost: Waypost, list: MemberList): Promise<string[]> {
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

/** Prefers the device that votes now, then one in the room, then the one that was used last. */
async function chooseDevice(
  { waypost, self, edge }: FeatureHost,
  validator: string,
  others: readonly Endpoint[],
  ledger: Ledger | undefined,
): Promise<DeviceName> {
  const current = ledger?.votingDevice(validator)
  if (current !== undefined) {
    return current
  }

  const present = [...others, self].findLast(({ id }) => id === validator)
  if (present !== undefined) {
    return present.connectionId
  }

  // Only an edge with user accounts knows which device a member used last.
  const deviceId = edge.checksAccess ? await getUsers(waypost).findLastDevice(validator) : undefined
  return deviceId === undefined ? ORIGINAL_DEVICE : toDeviceName(deviceId)
}

/** Resolves to true if the device that a member list names is the one on which we run. */
export async function isThisDevice(
  { waypost, self }: FeatureHost,
  name: DeviceName,
): Promise<boolean> {
  // Only a persistent identity has this function. An ephemeral one has no other device.
  const { isOwnConnection } = self
  if (isOwnConnection === undefined) {
    return true
  }

  if (await isOwnConnection(name)) {
    return true
  }

  const deviceId = await getUsers(waypost).deviceId()
  return name === toDeviceName(deviceId)
}

/**
 * Shortens a device id to a name. The original device takes every name whose first bit is 0 for one
 * of its own connection ids, so we set that bit.
 */
function toDeviceName(deviceId: string): DeviceName {
  const [first = 0, ...rest] = parsePeerId(deviceId).subarray(0, DEVICE_NAME_BYTES)
  return toBase64url(Uint8Array.of(first | 0x80, ...rest))
}
