// Turns the application's list of members into peer ids, and chooses the device that holds each
// member's vote.
//
// All devices of a member share its key, so two of them could sign conflicting votes. A member list
// therefore names one device for each *validator*, which is a member who votes.

import { sortPeers } from '../../protocol/agreement/crypto/wire.ts'
import { type Ledger, ORIGINAL_DEVICE } from '../../protocol/agreement/ledger.ts'
import { MEMBERS_MAX, VALIDATORS_MAX } from '../../protocol/agreement/limits.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { checkPeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { SESSION_BYTES } from '../../protocol/core/wire/frame-registry.ts'
import type { Endpoint, FeatureHost, Waypost } from '../core/index.ts'
import { getUsers } from '../users/index.ts'
import type { MemberList } from './api.ts'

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
  const { size } = new Set(validators)
  if (size > VALIDATORS_MAX) {
    throw new WaypostError('too-large', `at most ${VALIDATORS_MAX} members can vote, not ${size}`, {
      hint: 'Name a few members as `validators`. The others still append to DAGs and verify every decision.',
    })
  }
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

  const { size } = new Set(members)
  if (size === 0) {
    throw new RangeError(`${what}: ${name} must not be empty`)
  }

  if (size > MEMBERS_MAX) {
    throw new RangeError(
      `${what}: an agreement must have 1 to ${MEMBERS_MAX} members, not ${size}; other peers can read it without being members`,
    )
  }
}

/** The fields of a member list's proposal. */
export interface ResolvedMembership {
  /** The peer ids of all members. */
  readonly value: readonly string[]
  /** Empty if all members vote. */
  readonly validators: readonly string[]
  /** The device of each member who votes, in the same order. */
  readonly devices: readonly string[]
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
  const candidates = await findMemberIds(waypost, expected)
  const findListedId = ({ id, previousIds }: MemberIds) =>
    [id, ...previousIds].find((candidate) => peers.includes(candidate))

  const found = new Set(candidates.map(findListedId))
  const areAllListed = !found.has(undefined)
  return areAllListed && found.size === peers.length
}

/**
 * Resolves to the sorted ids of the members and validators, and to the device of each validator. A
 * current validator keeps its device. For a new one, we take the device that is in the room now. If
 * there is none, we take the device that the edge's user directory saw last, and failing that, the
 * device that generated the validator's identity.
 */
export async function resolveMembership(
  { waypost, self, edge }: FeatureHost,
  { members, validators }: Membership,
  others: readonly Endpoint[],
  ledger?: Ledger,
): Promise<ResolvedMembership> {
  const presentDevices = new Map<string, string>(
    [...others, self].map(({ id, connectionId }) => [id, connectionId]),
  )
  const findLastDevice = async (peer: string) => {
    // Only an edge with user accounts knows the devices of a member.
    const deviceId = edge.checksAccess ? await getUsers(waypost).findLastDevice(peer) : undefined
    return deviceId === undefined ? ORIGINAL_DEVICE : toDeviceName(deviceId)
  }
  const toSortedIds = async (list: MemberList) => {
    const found = await findMemberIds(waypost, list)
    return sortPeers(found.map(({ id }) => id))
  }

  const memberIds = await toSortedIds(members)
  // This is undefined if no validators have ever been named, in which case all members vote.
  const namedValidators = validators
    ? await toSortedIds(validators)
    : remainingValidators(memberIds, ledger)
  if (namedValidators?.length === 0 || namedValidators?.some((peer) => !memberIds.includes(peer))) {
    throw new RangeError('the validators must be one or more of the members')
  }

  const validatorIds = namedValidators ?? memberIds
  checkValidatorCount(validatorIds)

  const chooseDevice = (peer: string) =>
    ledger?.votingDevice(peer) ?? presentDevices.get(peer) ?? findLastDevice(peer)
  const devices = await Promise.all(validatorIds.map(chooseDevice))

  return { value: memberIds, validators: namedValidators ?? [], devices }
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

/**
 * Resolves to true if a device name from `resolveMembership` refers to this device. An ephemeral
 * identity has no other device.
 */
export async function isThisDevice({ waypost, self }: FeatureHost, name: string): Promise<boolean> {
  const { isOwnConnection } = self
  if (!isOwnConnection || (await isOwnConnection(name))) {
    return true
  }

  const deviceId = await getUsers(waypost).deviceId()
  return name === toDeviceName(deviceId)
}

/**
 * A member list names a device either by one of its connection ids, or by a device id that this
 * function has shortened to the same size. A name whose first bit is 0 means the device that
 * generated the identity, so we set that bit to rule out a mix-up.
 */
function toDeviceName(deviceId: string): string {
  const [first = 0, ...rest] = parsePeerId(deviceId).subarray(0, SESSION_BYTES)
  return toBase64url(Uint8Array.of(first | 0x80, ...rest))
}
