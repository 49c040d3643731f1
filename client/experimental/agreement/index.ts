// The entry point of the agreement feature, with which the members of a room or network vote on
// proposals. Each decision is final, and has a proof that can be verified offline.
//
// `openAgreement` validates the options and returns a handle. All handles for the same room share
// one `SharedAgreement` (shared-agreement.ts), which does the work.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { checkProof } from '../../../protocol/experimental/agreement/crypto/proofs.ts'
import { NETWORK_ROOM } from '../../../protocol/experimental/agreement/settings.ts'
import {
  checkOptions,
  type FeatureHost,
  getApplicationRoom,
  getFeatureHost,
  type Handle,
  type OpenHandle,
  openHandle,
  openSuite,
  type Room,
  type Waypost,
  whenReady,
} from '../../host/index.ts'
import type { Agreement, AgreementEvents, AgreementOptions, VerifiedDecision } from './api.ts'
import { toPublicProposal } from './decisions.ts'
import { checkMembership, checkValidatorCount } from './members.ts'
import type { AgreementMethods } from './methods.ts'
import { createRoomScope, joinNetworkScope, type Scope } from './scope.ts'
import { SharedAgreement } from './shared-agreement.ts'

export { type AgreementAccess, getAgreementAccess } from './access.ts'
export type {
  Agreement,
  AgreementEvents,
  AgreementOptions,
  Decision,
  MemberList,
  OpenProposal,
  Proposal,
  UpdateMembersOptions,
  VerifiedDecision,
} from './api.ts'

/** The part of a room that does not depend on the type of its presence. */
type AnyRoom = Pick<Room, 'name' | keyof Handle>

/**
 * Opens a room's agreement, founding it if the room has none. If you pass the client instead of a
 * room, this function opens the network-wide agreement.
 *
 * @example
 * const agreement = await openAgreement(room, { members: [waypost.id, peer.id] })
 * agreement.on('decision', ({ key, value }) => console.log(key, value))
 */
export async function openAgreement<Value = unknown>(
  target: AnyRoom | Waypost,
  options: AgreementOptions<Value> = {},
): Promise<Agreement<Value>> {
  const untypedOptions = options as AgreementOptions
  checkAgreementOptions(untypedOptions)

  await whenReady(target, 'openAgreement', options)
  const { host, name, room, createScope } = resolveTarget(target)
  const { timeoutMs, signal } = options

  const handle = await openHandle<AgreementEvents, SharedAgreement, AgreementMethods>(host, {
    title: `the agreement of '${name}'`,
    key: name,
    events: ['decision', 'problem'],
    limits: { timeoutMs, signal },
    parent: room,
    create: async (resource) => {
      const scope = await createScope(resource.closed)
      return SharedAgreement.start(host, scope, untypedOptions, resource)
    },
    api: async (agreement, newHandle) => {
      if (room) {
        followRoom(agreement, room, newHandle)
      }

      agreement.updateState()
      return agreement.addHandle(newHandle, untypedOptions)
    },
  })

  return handle as Agreement<Value>
}

/**
 * The agreement's state depends on which members are present. In a large room we have no link to
 * most of them, so only the room's events tell us.
 */
function followRoom(
  agreement: SharedAgreement,
  room: AnyRoom,
  handle: OpenHandle<AgreementEvents>,
): void {
  handle.addCleanup(room.on('join', () => agreement.updateState()))
  handle.addCleanup(room.on('leave', () => agreement.updateState()))
}

/** The room or network whose agreement is being opened. */
interface Target {
  readonly host: FeatureHost
  readonly name: string
  /** Undefined for a network. */
  readonly room: AnyRoom | undefined
  /** `closed` aborts when the agreement closes. */
  createScope(closed: AbortSignal): Scope | Promise<Scope>
}

function resolveTarget(target: AnyRoom | Waypost): Target {
  if (isClient(target)) {
    const host = getFeatureHost(target, 'agreement')
    const createScope = (closed: AbortSignal) => joinNetworkScope(host, closed)
    return { host, name: NETWORK_ROOM, room: undefined, createScope }
  }

  const roomInternals = getApplicationRoom(target, 'openAgreement')
  const host = getFeatureHost(roomInternals.waypost, 'agreement')
  const createScope = () => createRoomScope(host, roomInternals)
  return { host, name: target.name, room: target, createScope }
}

/**
 * Verifies a decision's proof offline. `id` is the agreement's id, or the id that was passed to
 * `proofSince`.
 *
 * @throws {WaypostError} `unverified` if the proof is invalid.
 * @example
 * const { key, value } = await verifyDecision(decision.proof, agreement.id)
 */
export async function verifyDecision<Value = unknown>(
  proof: Uint8Array,
  id: string,
): Promise<VerifiedDecision<Value>> {
  if (!(proof instanceof Uint8Array)) {
    throw new TypeError('verifyDecision: the proof must be a Uint8Array')
  }

  checkId('verifyDecision', id)

  const certificate = await checkProof(await openSuite(), proof.slice(), id)
  if (certificate === undefined) {
    throw new WaypostError('unverified', 'the proof is not valid for this agreement', {
      hint: 'Check that the proof is complete, and belongs to the agreement with this id.',
    })
  }

  return {
    ...toPublicProposal(certificate.proposal),
    number: certificate.number,
  } as VerifiedDecision<Value>
}

/** Only the client has a `room` method. Anything else must be a room. */
function isClient(target: AnyRoom | Waypost): target is Waypost {
  return typeof (target as Waypost | undefined)?.room === 'function'
}

function checkAgreementOptions(options: AgreementOptions): void {
  const names = ['id', 'members', 'validators', 'approve', 'timeoutMs', 'signal'] as const
  checkOptions('openAgreement', options, names)

  // Reject an `id` that is undefined by mistake. Otherwise we would accept whichever agreement
  // happens to exist.
  if ('id' in options) {
    checkId('openAgreement', options.id)
  }

  if (options.members !== undefined || options.validators !== undefined) {
    const { members = [], validators } = options
    checkMembership('openAgreement', { members, validators })
    checkValidatorCount(validators ?? members)
  }

  if (options.approve != null && typeof options.approve !== 'function') {
    throw new TypeError('openAgreement: approve must be a function')
  }
}

/** An id is a SHA-256 hash in base64url. */
function checkId(what: string, id: unknown): void {
  if (typeof id !== 'string' || !/^[\w-]{43}$/.test(id)) {
    throw new TypeError(`${what}: id must be the \`id\` of an agreement, which has 43 characters`)
  }
}
