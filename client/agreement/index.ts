// The entry point of the agreement feature, with which the members of a room or network vote on
// proposals. Each decision is final, and has a proof that can be verified offline.
//
// `openAgreement` validates the options and returns a handle. All handles for the same room share
// one `OpenAgreement` (open-agreement.ts), which does the work.

import { checkProof, passwordTag } from '../../protocol/agreement/crypto/signatures.ts'
import { NETWORK_ROOM } from '../../protocol/agreement/settings.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { roomPasswordKey } from '../../protocol/core/crypto/room-password.ts'
import {
  checkOptions,
  type FeatureHost,
  getApplicationRoom,
  getFeatureHost,
  type Handle,
  oncePer,
  oncePerMicrotask,
  openHandle,
  type Room,
  type Waypost,
} from '../core/index.ts'
import { getLinks, openSuite, requireSubtle } from '../core/internals.ts'
import { accessByHandle } from './access.ts'
import type { Agreement, AgreementEvents, AgreementOptions, VerifiedDecision } from './api.ts'
import { toPublicProposal } from './decisions.ts'
import { checkMembership, checkValidatorCount } from './members.ts'
import { OpenAgreement } from './open-agreement.ts'
import { networkScope, roomScope } from './scope.ts'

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

  const room = isClient(target) ? undefined : target
  const roomAccess = isClient(target) ? undefined : getApplicationRoom(target, 'openAgreement')
  const host = getFeatureHost(roomAccess?.waypost ?? target, 'agreement')
  const name = room?.name ?? NETWORK_ROOM

  return openHandle<AgreementEvents, OpenAgreement, Omit<Agreement, keyof Handle>>(host, {
    title: `the agreement of '${name}'`,
    key: name,
    events: ['decision', 'problem'],
    limits: options,
    parent: room,
    create: async (resource) => {
      const password = roomAccess?.password
      const tag = password === undefined ? '' : await derivePasswordTag(host, name, password)
      resource.closed.throwIfAborted()

      const scope = roomAccess === undefined ? networkScope(host) : roomScope(roomAccess)
      const agreement = new OpenAgreement(
        host,
        { ...scope, passwordTag: tag },
        untypedOptions,
        resource,
      )

      getOpenAgreements(host).add(agreement)
      resource.closed.addEventListener('abort', () => getOpenAgreements(host).delete(agreement))

      return agreement.start()
    },
    api: async (agreement, handle) => {
      // The agreement's state depends on which members are present. In a large room we have no
      // connection to most of them, so only the room's events tell us.
      if (room) {
        for (const event of ['join', 'leave'] as const) {
          handle.addCleanup(room.on(event, () => agreement.updateState()))
        }
      }

      agreement.updateState()

      const api = await agreement.createApi(untypedOptions, handle)
      accessByHandle.set(api, agreement.createFeatureAccess())

      return api
    },
  }) as Promise<Agreement<Value>>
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
    throw new WaypostError('unverified', 'the proof is not valid for this agreement')
  }

  return {
    ...toPublicProposal(certificate.proposal),
    number: certificate.number,
  } as VerifiedDecision<Value>
}

/** Only the client has a `join` method. Anything else must be a room. */
function isClient(target: AnyRoom | Waypost): target is Waypost {
  return typeof (target as Waypost | undefined)?.join === 'function'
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

/** Returns a value that is the same for all members who know the room's password. */
async function derivePasswordTag(
  { suite, self }: FeatureHost,
  room: string,
  password: string,
): Promise<string> {
  const key = await roomPasswordKey(
    requireSubtle('agreement passwords'),
    password,
    self.network,
    room,
  )
  return passwordTag(suite.hash, key)
}

/**
 * Returns the set of a client's open agreements. The first call subscribes to the client's messages
 * and link changes, and passes them to every agreement in the set. Each agreement ignores the
 * messages that are not its own.
 */
const getOpenAgreements = oncePer((host: FeatureHost) => {
  const agreements = new Set<OpenAgreement>()

  host.peers.onMessage((from, bytes) => {
    for (const agreement of [...agreements]) {
      agreement.receive(from, bytes)
    }
  })

  const updateStates = () => {
    for (const agreement of [...agreements]) {
      agreement.updateState()
    }
  }
  getLinks(host).onChange(oncePerMicrotask(updateStates))

  return agreements
})
