// The entry point of the agreement feature, with which the members of a room or network vote on
// proposals. Each decision is final, and has a proof that can be verified offline.
//
// `openAgreement` validates the options and returns a handle. All handles for the same room share
// one `SharedAgreement` (shared-agreement.ts), which does the work.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { checkProof } from '../../../protocol/features/agreement/crypto/proofs.ts'
import { NETWORK_ROOM } from '../../../protocol/features/agreement/settings.ts'
import {
  type BaseWaypost,
  checkOptions,
  delayClose,
  type FeatureHandle,
  getAppRoom,
  getFeatureHost,
  getRoomAccess,
  type Handle,
  oncePer,
  openSuite,
  type Resource,
  type Room,
  shareResource,
} from '../../host/index.ts'
import { registerAgreement } from './access.ts'
import type { Agreement, AgreementEvents, AgreementOptions, VerifiedDecision } from './api.ts'
import { toPublicProposal } from './decisions.ts'
import type { Callers } from './edge-connection.ts'
import { reportProblem } from './errors.ts'
import { checkMembership, checkValidatorCount } from './members.ts'
import { createMethods } from './methods.ts'
import { createRoomScope, joinNetworkScope } from './scope.ts'
import { SharedAgreement } from './shared-agreement.ts'

export { type AgreementAccess, getOpenAgreement } from './access.ts'
export type {
  Agreement,
  AgreementEvents,
  AgreementOptions,
  Decision,
  MemberList,
  OpenProposal,
  Proposal,
  ReadyAgreement,
  UpdateMembersOptions,
  VerifiedDecision,
} from './api.ts'

/** The part of a room that does not depend on the type of its presence. */
type AnyRoom = Pick<Room, 'name' | keyof Handle>

const EVENTS = ['decision', 'problem'] as const

const getCallers = /* @__PURE__ */ oncePer((_: Resource<AgreementEvents>): Callers => new Map())

/**
 * Opens a room's agreement, and returns its handle at once. It founds the agreement if the room has
 * none. If you pass the client instead of a room, this function opens the network-wide agreement.
 *
 * The handle keeps trying through outages. It closes with the room, with `not-allowed` if the edge
 * refuses it, and with `unverified` if the agreement is not the one that the options describe.
 *
 * @example
 * const agreement = openAgreement(room, { members: [waypost.id, peer.id] })
 * agreement.on('decision', ({ key, value }) => console.log(key, value))
 */
export function openAgreement<Value = unknown>(
  target: AnyRoom | BaseWaypost,
  options: AgreementOptions<Value> = {},
): Agreement<Value> {
  const untypedOptions = options as AgreementOptions
  checkAgreementOptions(untypedOptions)

  const room = isClient(target) ? undefined : target
  const waypost = isClient(target) ? target : getAppRoom(target, 'openAgreement').waypost
  const shared = shareAgreement(waypost, room)
  const callers = getCallers(shared.resource)
  callers.set(shared, untypedOptions)

  // Each caller may expect another agreement, and must not see or use this one until it has passed
  // that check. So its handle is a child of the shared one, and becomes ready by itself.
  const handle = shareResource<AgreementEvents, SharedAgreement>(waypost, {
    title: shared.resource.title,
    key: Symbol(),
    events: EVENTS,
    parent: shared,
    start: async (resource) => {
      const agreement = shared.instance as SharedAgreement
      await resource.keepTrying(() => agreement.checkExpected(untypedOptions))
      return agreement
    },
    attach: (agreement, ownHandle) => {
      const { emit } = ownHandle.resource
      shared.listeners.add('decision', (decision) => emit('decision', decision))
      shared.listeners.add('problem', (error) => reportProblem(ownHandle, error))
      agreement.addHandle(ownHandle, untypedOptions.approve)
    },
  })

  handle.addCleanup(() => {
    callers.delete(shared)
    delayClose(handle, shared.close())
  })

  const agreement = handle.expose(createMethods(handle), options)
  registerAgreement(agreement, {
    waypost,
    name: room?.name ?? NETWORK_ROOM,
    shared,
    getAccess: () => (handle.instance as SharedAgreement).access,
  })

  return agreement as Agreement<Value>
}

/** Adds a handle to the agreement that all callers share. Without a room, it is the network's. */
function shareAgreement(
  waypost: BaseWaypost,
  room: AnyRoom | undefined,
): FeatureHandle<AgreementEvents, SharedAgreement> {
  const name = room?.name ?? NETWORK_ROOM

  return shareResource<AgreementEvents, SharedAgreement>(waypost, {
    title: `the agreement of '${name}'`,
    key: `agreement of ${name}`,
    events: EVENTS,
    parent: room ?? waypost,
    hasOwnState: true,
    start: async (resource) => {
      const host = getFeatureHost(waypost, 'agreement')
      const scope = room
        ? await createRoomScope(host, getRoomAccess(room, 'openAgreement'))
        : joinNetworkScope(host, resource.closed)

      return SharedAgreement.start(host, scope, getCallers(resource), resource)
    },
    attach: (agreement, { signal }) => {
      // The state depends on which members are present. In a large room we have no link to most of
      // them, so only the room's events tell us.
      room?.on('join', () => agreement.updateState(), { signal })
      room?.on('leave', () => agreement.updateState(), { signal })
      agreement.updateState()
    },
  })
}

/**
 * Verifies a decision's proof offline. `id` is the agreement's id.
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

/** Only a client has a `signOut` method. Anything else must be a room. */
function isClient(target: AnyRoom | BaseWaypost): target is BaseWaypost {
  return typeof (target as BaseWaypost | undefined)?.signOut === 'function'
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
