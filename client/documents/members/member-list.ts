// Implements `document.members`, by turning the application's calls into changes of the *roster*.
// That is the document's signed list of members and invitations, with a *slot* for each.
//
// Each change is a `build` function that returns the next roster entry. `changeRoster` appends that
// entry at the edge and calls `build` again, until it returns undefined. Methods such as
// `changes.leave()` return undefined once the roster shows their change.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { isPeerId, type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { memberKeys } from '../../protocol/documents/crypto/member-keys.ts'
import { ROLES } from '../../protocol/documents/entry.ts'
import type { RosterSlot } from '../../protocol/documents/roster-slot.ts'
import type { UserRecord } from '../../protocol/users/directory.ts'
import { type CallOptions, checkChoice, type FeatureHost, wallClockMs } from '../core/index.ts'
import { getExtensions } from '../core/internals.ts'
import type { DocumentMember, DocumentMembers, Role } from './api.ts'
import { formatUrl, parseId, parseUrl } from './document-url.ts'
import { MemberDirectory } from './member-directory.ts'
import type { Membership } from './membership.ts'
import type { BuildRosterEntry } from './sync-types.ts'

/** What the list needs from the document that owns it. */
interface ListOwner {
  readonly id: string
  readonly isClosing: boolean
  readonly hasLostAccess: boolean
  reportChanges(): void
  changeRoster(what: string, build: BuildRosterEntry, options?: CallOptions): Promise<void>
  /** Runs the work under the call's timeout and signal. `what` names the call in errors. */
  runCall<Result>(
    what: string,
    work: (limits: CallOptions) => Promise<Result>,
    options?: CallOptions,
  ): Promise<Result>
}

const INVITATION_SEED_BYTES = 32

/** How the application names a member. For `remove`, a string can also be an invite URL. */
type MemberArgument = { readonly userId: string } | string

const isUser = (who: MemberArgument): who is { readonly userId: string } =>
  typeof who !== 'string' && typeof who?.userId === 'string'

const isPeer = (who: MemberArgument): who is PeerId => typeof who === 'string' && isPeerId(who)

export class MemberList implements DocumentMembers {
  readonly directory: MemberDirectory
  readonly #host: FeatureHost
  readonly #membership: Membership
  readonly #document: ListOwner

  constructor(host: FeatureHost, membership: Membership, document: ListOwner) {
    this.#host = host
    this.#membership = membership
    this.#document = document
    this.directory = new MemberDirectory(host, {
      list: () => this.list(),
      isClosing: () => document.isClosing,
      onUserIdsChange: () => document.reportChanges(),
    })
  }

  list(): DocumentMember[] {
    const { roster, room } = this.#membership

    // The users of a room share their keys, so the roster does not list them.
    if (room !== undefined) {
      return []
    }

    // A removed member cannot read the entry that removed it, so its list is out of date.
    if (this.#document.hasLostAccess) {
      return []
    }

    return roster.members.map((slot) => {
      const id = peerIdText(slot.id)
      return { id, userId: getExtensions(this.#host).userOfKey?.(id), role: slot.role }
    })
  }

  /** Throws for a room's document, whose users are not listed. */
  requireMemberList(what: string): void {
    if (this.#membership.room !== undefined) {
      const problem = `${what}: a room's document has no admins or member list`
      throw new WaypostError('not-allowed', problem, {
        hint: 'It belongs to everyone who may enter the room.',
      })
    }
  }

  // ---- adding -----------------------------------------------------------------------------------

  add(who: MemberArgument, role: Role, options?: CallOptions): Promise<void> {
    return this.#document.runCall('add', (limits) => this.#add(who, role, limits), options)
  }

  async #add(who: MemberArgument, role: Role, limits: CallOptions): Promise<void> {
    this.requireMemberList('add')
    checkChoice('add: role', role, ROLES)

    if (isUser(who)) {
      const sharing = await this.directory.loadSharing()
      return this.#addUser(await sharing.findUser(who.userId), role, limits)
    }

    if (!isPeer(who)) {
      throw new TypeError('add: expected { userId } or a peer id')
    }

    // If the peer id is a user's current identity, we add that user. Any other peer must be a
    // member already.
    const user = await this.directory.findUserOfPeer(who)
    if (user?.id === who) {
      return this.#addUser(user, role, limits)
    }

    return this.#changeRole(who, role, limits)
  }

  /** Adds a user by its published keys, and sends the share that puts the document in its list. */
  async #addUser(user: UserRecord, role: Role, limits: CallOptions): Promise<void> {
    const { changes, roster } = this.#membership
    const sharing = await this.directory.loadSharing()
    const share = await sharing.prepareShare(user)

    const build = () =>
      changes.addMember(share.identity, role, wallClockMs(), user.previousIds.map(parsePeerId))
    await this.#document.changeRoster('add', build, limits)

    // If the member has since moved to another key, this identity is not in the roster.
    if (roster.find(share.identity.id) !== undefined) {
      await share.send()
    }
  }

  /** Changes a member's role. Throws for any other peer, because we lack the keys to add it. */
  async #changeRole(peerId: PeerId, role: Role, limits: CallOptions): Promise<void> {
    const { changes, roster } = this.#membership
    const id = parsePeerId(peerId)

    const [slot] = roster.findWithSuccessors(id)
    if (slot === undefined) {
      const problem = 'add: this peer is neither a member nor a logged-in user'
      throw new WaypostError('not-found', problem, {
        reason: 'user-unknown',
        hint: 'Send it a URL from `members.invite()`.',
      })
    }

    // The slot has the member's public keys, and adding a member again changes its role.
    const build = () => changes.addMember(slot, role, wallClockMs(), [id])
    await this.#document.changeRoster('add', build, limits)
  }

  async invite(role: Role, options?: CallOptions): Promise<string> {
    this.requireMemberList('invite')
    checkChoice('invite: role', role, ROLES)

    const { suite } = this.#host
    const seed = suite.random(INVITATION_SEED_BYTES)
    const guest = await memberKeys(suite, seed)
    const name = await this.directory.findDocumentName()

    const build = () => this.#membership.changes.invite(guest, role, wallClockMs())
    await this.#document.changeRoster('invite', build, options)

    return formatUrl({ id: parseId(this.#document.id), invitationSeed: seed, name })
  }

  // ---- removing ---------------------------------------------------------------------------------

  remove(who: MemberArgument, options?: CallOptions): Promise<void> {
    return this.#document.runCall('remove', (limits) => this.#remove(who, limits), options)
  }

  async #remove(who: MemberArgument, limits: CallOptions): Promise<void> {
    this.requireMemberList('remove')
    const { changes, roster } = this.#membership
    const ids = await this.#findIdsToRemove(who)

    // Removing oneself is leaving, which needs no admin.
    if (ids.some((id) => peerIdText(id) === this.#host.self.id)) {
      return this.#document.changeRoster('remove', () => changes.leave(), limits)
    }

    // A member can have several slots, and can move to a new one meanwhile by replacing its key. So
    // each `build` looks for the next slot afresh.
    const slotsToRemove = new Set<RosterSlot>()
    const build = async () => {
      const [slot] = ids.flatMap((id) => roster.findWithSuccessors(id))
      if (slot === undefined) {
        this.#checkRemoved([...slotsToRemove])
        return undefined
      }

      slotsToRemove.add(slot)
      return changes.remove(slot.id, wallClockMs())
    }

    await this.#document.changeRoster('remove', build, limits)

    for (const slot of slotsToRemove) {
      await this.withdrawShare(slot)
    }
  }

  /** Resolves to the ids under which the roster may list a user, a peer or an invite URL. */
  async #findIdsToRemove(who: MemberArgument): Promise<Uint8Array[]> {
    // A user may still be a member under identities that it has replaced, and those may have been
    // stolen.
    if (isUser(who)) {
      const sharing = await this.directory.loadSharing()
      const peerIds = await sharing.listPeerIds(who.userId)
      return peerIds.map(parsePeerId)
    }

    if (isPeer(who)) {
      return [parsePeerId(who)]
    }

    const seed = typeof who === 'string' ? parseUrl(who)?.invitationSeed : undefined
    if (seed === undefined) {
      throw new TypeError('remove: expected { userId } or a peer id, or a URL from `invite`')
    }

    const guest = await memberKeys(this.#host.suite, seed)
    return [guest.id]
  }

  /**
   * Checks the slots that we have tried to remove. Throws if there were none, or if one was an
   * invitation that somebody used before our removal reached the edge.
   */
  #checkRemoved(slots: readonly RosterSlot[]): void {
    const isUsedInvitation = (slot: RosterSlot) =>
      slot.invitation !== undefined && this.#membership.roster.endingEntryOf(slot)?.kind === 'join'

    if (slots.length === 0 || slots.some(isUsedInvitation)) {
      const problem = 'remove: there is no such member or unused invitation'
      throw new WaypostError('not-found', problem, { hint: 'See `members.list()`.' })
    }
  }

  /** Takes the document out of a user's list. Only `add` puts it there, not an invitation. */
  async withdrawShare({ id, isAddedByAdmin }: RosterSlot): Promise<void> {
    if (isAddedByAdmin) {
      await this.directory.withdrawShare(peerIdText(id))
    }
  }
}
