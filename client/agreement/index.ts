// Lets the members of a room or network make final decisions, whose proofs can be verified offline.

import { checkProof, passwordTag } from '../../protocol/agreement/crypto/signatures.ts'
import { NETWORK_ROOM } from '../../protocol/agreement/settings.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { roomPasswordKey } from '../../protocol/core/crypto/room-password.ts'
import { configure } from '../connections/index.ts'
import {
  type ApplicationRoom,
  checkOptions,
  type FeatureHost,
  getApplicationRoom,
  getFeatureHost,
  type Handle,
  meet,
  oncePer,
  oncePerMicrotask,
  openHandle,
  type Room,
  type Waypost,
} from '../core/index.ts'
import { getEdges, getLinks, openSuite, subtleFor } from '../core/internals.ts'
import { accesses } from './access.ts'
import type { Agreement, AgreementEvents, AgreementOptions, VerifiedDecision } from './api.ts'
import { checkMembership, checkVoterCount } from './members.ts'
import { OpenAgreement, type Scope } from './open-agreement.ts'
import { isPeerList, proposalOf } from './proposals.ts'

export { type AgreementAccess, agreementAccessOf } from './access.ts'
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
  of: AnyRoom | Waypost,
  options: AgreementOptions<Value> = {},
): Promise<Agreement<Value>> {
  checkAgreementOptions(options as AgreementOptions)
  const isClient = typeof (of as Waypost | undefined)?.join === 'function'
  const room = isClient ? undefined : (of as AnyRoom)
  const access = isClient ? undefined : getApplicationRoom(of as AnyRoom, 'openAgreement')
  const host = getFeatureHost(access?.waypost ?? of, 'agreement')
  const name = room?.name ?? NETWORK_ROOM

  return openHandle<AgreementEvents, OpenAgreement, Omit<Agreement, keyof Handle>>(host, {
    title: `the agreement of '${name}'`,
    key: name,
    events: ['decision', 'problem'],
    limits: options,
    parent: room,
    create: async (resource) => {
      const tag = access?.password === undefined ? '' : await tagOf(host, name, access.password)
      resource.closed.throwIfAborted()

      const scope = access === undefined ? networkScope(host) : roomScope(access)
      const agreement = new OpenAgreement(
        host,
        { ...scope, tag },
        options as AgreementOptions,
        resource,
      )

      agreementsOf(host).add(agreement)
      resource.closed.addEventListener('abort', () => agreementsOf(host).delete(agreement))
      resource.timeoutError = (timeoutMs = DEFAULT_TIMEOUT_MS) => {
        const cause = agreement.edge.cause as WaypostError | undefined
        const problem = `opening the agreement took more than ${timeoutMs} ms`
        return cause
          ? new WaypostError('timeout', `${problem} (${cause.message})`, {
              cause,
              hint: cause.hint,
            })
          : new WaypostError('timeout', problem, {
              hint: 'A long history needs a larger `timeoutMs`.',
            })
      }

      return agreement.start()
    },
    api: async (agreement, handle) => {
      // In a large room we have no link to most members, so link events alone would not tell us
      // when they join or leave.
      if (room) {
        for (const event of ['join', 'leave'] as const) {
          handle.own(room.on(event, () => agreement.updateState()))
        }
      }

      agreement.updateState()
      const api = await agreement.api(options as AgreementOptions, handle)
      accesses.set(api, agreement.access())

      return handle.guard(api, {
        propose: 2,
        updateMembers: 1,
        moveVoteHere: 0,
      })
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
    ...proposalOf(certificate.vertex),
    number: certificate.number,
  } as VerifiedDecision<Value>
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
    checkVoterCount(validators ?? members)
  }

  if (typeof (options.approve ?? checkId) !== 'function') {
    throw new TypeError('openAgreement: approve must be a function')
  }
}

function checkId(what: string, id: unknown): void {
  if (typeof id !== 'string' || !/^[\w-]{43}$/.test(id)) {
    throw new TypeError(`${what}: id must be the \`id\` of an agreement, which has 43 characters`)
  }
}

async function tagOf(
  { suite, self }: FeatureHost,
  room: string,
  password: string,
): Promise<string> {
  const key = await roomPasswordKey(subtleFor('agreement passwords'), password, self.network, room)
  return passwordTag(suite.hash, key)
}

function roomScope(access: ApplicationRoom): Omit<Scope, 'tag'> {
  return {
    name: access.name,
    endpoints: () => access.members,
    requireSend: access.requireSend,
    enforce({ key }, ledger) {
      if (key.startsWith('ban/')) {
        access.exclude(
          ({ id, access }) => ledger.isBanned(id) || ledger.isBanned(access?.userId ?? id),
        )
      }
    },
  }
}

function networkScope(host: FeatureHost): Omit<Scope, 'tag'> {
  getEdges(host).forgetRefusal()

  // Joining needs no timeout of its own, because `openAgreement` has one.
  const room = meet(host, NETWORK_ROOM)
  return {
    name: NETWORK_ROOM,
    endpoints: () => room.members,
    enforce({ key, value }) {
      // The list is validated, because a modified client may have proposed an invalid one. With a
      // valid list, `configure` can fail only if its code cannot be loaded.
      if (key === 'supernodes') {
        configure(host.waypost, { supernodes: isPeerList(value) ? value : [] }).catch(
          host.report.failure('applying the supernodes'),
        )
      }
    },
    release: () => room.leave(),
  }
}

/** The open agreements of each client. */
const agreementsOf = oncePer((host: FeatureHost) => {
  const open = new Set<OpenAgreement>()
  const forEach = (act: (agreement: OpenAgreement) => void) => [...open].forEach(act)
  host.peers.onMessage((from, bytes) => forEach((agreement) => agreement.receive(from, bytes)))
  getLinks(host).onChange(oncePerMicrotask(() => forEach((agreement) => agreement.updateState())))

  return open
})
