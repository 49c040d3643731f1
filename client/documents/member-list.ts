// Implements `document.members`. It looks up the user behind each member, and turns the
// application's calls into changes of the roster. Each change is a `build` function that returns
// the next roster entry, and roster-writer.ts calls it again until nothing is left to change.
//
// The *roster* is the document's signed list of members and invitations, with a *slot* for each. A
// *share* puts the document into the list of a user who has been added.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { isPeerId, type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { memberKeys } from '../../protocol/documents/crypto/keys.ts'
import { ROLES } from '../../protocol/documents/entry.ts'
import type { RosterSlot } from '../../protocol/documents/roster-slot.ts'
import type { UserRecord } from '../../protocol/users/directory.ts'
import { type CallOptions, checkChoice, type FeatureHost, wallClockMs } from '../core/index.ts'
import { getExtensions } from '../core/internals.ts'
import type { DocumentMember, DocumentMembers, Role } from './api.ts'
import { formatUrl, parseId, parseUrl } from './document-url.ts'
import type { Replica } from './replica.ts'
import type { PublishedIdentity } from './roster-changes.ts'
import type { RosterTask } from './sync-types.ts'

/** What the list needs from the document that owns it. */
interface ListOwner {
  readonly id: string
  readonly isClosing: boolean
  readonly hasLostAccess: boolean
  reportChanges(): void
  changeRoster(what: string, build: RosterTask['build'], options?: CallOptions): Promise<void>
  /** Runs the work under the call's timeout and signal. `what` names the call in errors. */
  runCall<Result>(
    what: string,
    work: (limits: CallOptions) => Promise<Result>,
    options?: CallOptions,
  ): Promise<Result>
}

const INVITATION_SEED_BYTES = 32

/** Looks up users, and tells them about this document (sharing.ts). */
export interface Sharing {
  findUserId(id: PeerId): Promise<string | undefined>
  find(userId: string): Promise<UserRecord>
  /** Resolves to every key that the user has or had, whether or not it is trusted. */
  listKeys(userId: string): Promise<string[]>
  /** Throws if the peer's user has changed keys, and the application has not approved that yet. */
  checkKey(id: PeerId): void
  /** Fetches the user's published keys. Call `send` once the user is a member. */
  prepareShare(user: UserRecord): Promise<{ identity: PublishedIdentity; send(): Promise<void> }>
  withdraw(id: PeerId): Promise<void>
}

type UserOrPeer = Parameters<DocumentMembers['add']>[0]

/** Loads what only the application's own calls need, and the background sync does without. */
interface SharingSource {
  loadSharing(): Promise<Sharing>
  /** Resolves to the name that invite URLs carry. */
  findName(): Promise<string>
}

export class MemberList implements DocumentMembers {
  readonly #host: FeatureHost
  readonly #replica: Replica
  readonly #document: ListOwner
  #source: SharingSource | undefined
  #userIdsFingerprint = ''
  /** The members about whom we have asked the directory since the document was opened. */
  readonly #lookedUpIds = new Set<string>()
  /** Lookups run one at a time, so that a large document stays within the client's rate limit. */
  readonly #lookups = new SerialQueue()

  constructor(host: FeatureHost, replica: Replica, document: ListOwner) {
    this.#host = host
    this.#replica = replica
    this.#document = document
  }

  /** Changes whenever a lookup finds another user id for a member. */
  get userIdsFingerprint(): string {
    return this.#userIdsFingerprint
  }

  enableSharing(source: SharingSource): void {
    this.#source = source
    this.identifyMembers()
  }

  add(who: UserOrPeer, role: Role, options?: CallOptions): Promise<void> {
    return this.#document.runCall('add', (limits) => this.#add(who, role, limits), options)
  }

  remove(who: UserOrPeer, options?: CallOptions): Promise<void> {
    return this.#document.runCall('remove', (limits) => this.#remove(who, limits), options)
  }

  list(): DocumentMember[] {
    const { roster, hasPassword, room } = this.#replica.membership

    // A removed member cannot read the entry that removed it, so its list is out of date.
    if (hasPassword || room !== undefined || this.#document.hasLostAccess) {
      return []
    }

    return roster.members.map((slot) => {
      const id = peerIdText(slot.id)
      return { id, userId: getExtensions(this.#host).userOfKey?.(id), role: slot.role }
    })
  }

  /** Access to the user directory, or undefined if this client has no logins. */
  get #directory(): Promise<Sharing> | undefined {
    const hasUsers = this.#host.edge.checksAccess || this.#host.waypost.userId !== undefined
    return hasUsers ? this.#source?.loadSharing() : undefined
  }

  /**
   * Looks up each member's user in the background, and reports a change of the list. A lookup that
   * fails is repeated when the document reconnects or its members change.
   */
  identifyMembers(): void {
    const identify = async () => {
      for (const { id, userId } of this.list()) {
        const isKnown = userId !== undefined && this.#lookedUpIds.has(id)
        if (isKnown || this.#document.isClosing) {
          continue
        }

        const directory = await this.#directory
        if (directory === undefined) {
          continue
        }

        const foundUserId = await directory.findUserId(id as PeerId)
        this.#lookedUpIds.add(id)

        if (foundUserId !== userId) {
          this.#userIdsFingerprint = JSON.stringify(this.list().map((member) => member.userId))
          this.#document.reportChanges()
        }
      }
    }

    this.#lookups.run(identify).catch(this.#host.report.failure('looking up members'))
  }

  /** Resolves to undefined if a peer id belongs to no user that we can find. */
  async #findUser(who: UserOrPeer): Promise<UserRecord | undefined> {
    if (typeof who !== 'string') {
      const sharing = await this.#source?.loadSharing()
      return sharing?.find(who.userId)
    }

    const directory = await this.#directory
    const userId = await directory?.findUserId(who as PeerId)
    directory?.checkKey(who as PeerId)

    return userId === undefined ? undefined : directory?.find(userId)
  }

  async #add(who: UserOrPeer, role: Role, limits: CallOptions): Promise<void> {
    this.requireMemberList('add')
    checkChoice('add: role', role, ROLES)

    const isValid = typeof who === 'string' ? isPeerId(who) : typeof who?.userId === 'string'
    if (!isValid) {
      throw new TypeError('add: expected { userId } or a peer id')
    }

    const { membership } = this.#replica
    const add = (identity: PublishedIdentity, previousIds: readonly string[]) => {
      const build = () =>
        membership.changes.addMember(identity, role, wallClockMs(), previousIds.map(parsePeerId))
      return this.#changeRoster('add', build, limits)
    }

    const user = await this.#findUser(who)

    // A peer id stands for its user only if it is that user's current identity.
    const namesCurrentIdentity = typeof who !== 'string' || user?.id === who
    if (user !== undefined && namesCurrentIdentity && this.#source !== undefined) {
      const sharing = await this.#source.loadSharing()
      const share = await sharing.prepareShare(user)
      await add(share.identity, user.previousIds)

      // If the member has since moved to another key, this identity is not in the roster.
      if (membership.roster.find(share.identity.id) !== undefined) {
        await share.send()
      }

      return
    }

    // Without a user, we have only the keys in the roster, so we can only change a member's role.
    const [member] = membership.roster.follow(parsePeerId(who as string))
    if (member !== undefined) {
      await add(member, [who as string])
      return
    }

    throw new WaypostError('not-found', 'add: this peer is neither a member nor a logged-in user', {
      reason: 'user-unknown',
      hint: 'Send it a URL from `members.invite()`.',
    })
  }

  async invite(role: Role, options?: CallOptions): Promise<string> {
    this.requireMemberList('invite')
    checkChoice('invite: role', role, ROLES)

    const { suite } = this.#host
    const seed = suite.random(INVITATION_SEED_BYTES)
    const guest = await memberKeys(suite, seed)
    const name = (await this.#source?.findName()) ?? ''

    const build = () => this.#replica.membership.changes.invite(guest, role, wallClockMs())
    await this.#changeRoster('invite', build, options)

    return formatUrl({ id: parseId(this.#document.id), seed, name })
  }

  async #remove(who: UserOrPeer, limits: CallOptions): Promise<void> {
    this.requireMemberList('remove')
    const { membership } = this.#replica
    const ids = await this.#findIdsToRemove(who)

    // Removing oneself is leaving, which needs no admin.
    if (ids.some((id) => peerIdText(id) === this.#host.self.id)) {
      return this.#changeRoster('remove', () => membership.changes.leave(), limits)
    }

    let removed: RosterSlot | undefined

    // `follow` finds the slots of an id and of the keys that have replaced it. `build` removes one
    // of them at a time, and returns undefined when none is left.
    const build = async () => {
      const [slot] = ids.flatMap((id) => membership.roster.follow(id))
      removed = slot ?? removed

      // Somebody may use an invitation while we cancel it. The call must then fail too.
      if (removed === undefined || this.#isUsedInvitation(removed)) {
        const problem = 'remove: there is no such member or unused invitation'
        throw new WaypostError('not-found', problem, { hint: 'See `members.list()`.' })
      }

      return slot && membership.changes.remove(slot.id, wallClockMs())
    }

    await this.#changeRoster('remove', build, limits)

    if (removed) {
      await this.withdrawShare(removed)
    }
  }

  /** Resolves to the ids under which the roster may list a user, a peer or an invite URL. */
  async #findIdsToRemove(who: UserOrPeer): Promise<Uint8Array[]> {
    // A user may still be a member under identities that it has replaced, and those may have been
    // stolen.
    if (typeof who !== 'string' && typeof who?.userId === 'string') {
      const sharing = await this.#source?.loadSharing()
      const peerIds = (await sharing?.listKeys(who.userId)) ?? []
      return peerIds.map(parsePeerId)
    }

    if (typeof who === 'string' && isPeerId(who)) {
      return [parsePeerId(who)]
    }

    const seed = typeof who === 'string' ? parseUrl(who)?.seed : undefined
    if (seed === undefined) {
      throw new TypeError('remove: expected { userId } or a peer id, or a URL from `invite`')
    }

    const guest = await memberKeys(this.#host.suite, seed)
    return [guest.id]
  }

  /** Returns true if the slot was an invitation, and the entry that ended it is a `join`. */
  #isUsedInvitation({ invitation, until }: RosterSlot): boolean {
    const endingEntry = this.#replica.membership.roster.entries[until - 1]
    return invitation !== undefined && endingEntry?.kind === 'join'
  }

  /**
   * Takes the document out of the list of a user who was added to it. A failure is only reported,
   * because a leftover share grants no access, and its recipient can dismiss it.
   */
  async withdrawShare({ id, isAdded }: RosterSlot): Promise<void> {
    if (!isAdded) {
      return
    }

    await this.#directory
      ?.then((sharing) => sharing.withdraw(peerIdText(id)))
      .catch(this.#host.report.failure('withdrawing a share'))
  }

  /** Throws for a room's document and for one with a password, whose users are not listed. */
  requireMemberList(what: string): void {
    const { room, hasPassword } = this.#replica.membership
    if (room !== undefined) {
      const problem = `${what}: a room's document has no admins or member list`
      throw new WaypostError('not-allowed', problem, {
        hint: 'It belongs to everyone who may enter the room.',
      })
    }

    if (hasPassword) {
      const problem = `${what}: a password-protected document has no members`
      throw new WaypostError('not-allowed', problem, { hint: 'Open it without a password.' })
    }
  }

  async #changeRoster(
    what: string,
    build: RosterTask['build'],
    options?: CallOptions,
  ): Promise<void> {
    this.requireMemberList(what)
    return this.#document.changeRoster(what, build, options)
  }
}
