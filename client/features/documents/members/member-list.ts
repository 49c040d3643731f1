// Implements `document.members` and `delete()` for a private document, by turning the application's
// calls into changes of the ACL. It also looks up the user behind each member. The code that
// calls the user directory (sharing.ts) is loaded on demand.

import { hasErrorCode, WaypostError } from '../../../../protocol/core/base/errors.ts'
import { lazy, SerialQueue, withDeadline } from '../../../../protocol/core/base/promises.ts'
import { isPeerId, type PeerId, peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../../protocol/core/identity/peer-id-codec.ts'
import type { AclSlot } from '../../../../protocol/features/documents/acl-slot.ts'
import { memberKeys } from '../../../../protocol/features/documents/crypto/member-keys.ts'
import { type LogEntry, ROLES } from '../../../../protocol/features/documents/entry.ts'
import type { SyncStatus } from '../../../../protocol/features/documents/sync-types.ts'
import type { UserRecord } from '../../../../protocol/features/users/directory.ts'
import {
  type CallOptions,
  checkChoice,
  getExtensions,
  loadCode,
  type Resource,
  TIMER_MAX_MS,
} from '../../../host/index.ts'
import type { DocumentMember, DocumentMembers, PrivateDocumentEvents, Role } from '../api.ts'
import type { Replica } from '../replica.ts'
import type { AclChanges } from '../vault/acl-changes.ts'
import { formatUrl, parseUrl } from '../vault/document-url.ts'
import type { OpenVaults } from '../vault/open-vaults.ts'
import type { Vault } from '../vault/vault.ts'

const INVITATION_SEED_BYTES = 32

/** Further calls of `add()` wait, because each makes several requests that have a rate limit. */
const ADDS_IN_FLIGHT = 4

/** How long `delete()` waits for the shares to be withdrawn. That goes on in the background. */
const WITHDRAW_WAIT_MS = 5_000

/** How the application names a member. For `remove`, a string can also be an invite URL. */
type MemberArgument = { readonly userId: string } | string

const isUser = (who: MemberArgument): who is { readonly userId: string } =>
  typeof who !== 'string' && typeof who?.userId === 'string'

const isPeer = (who: MemberArgument): who is PeerId => typeof who === 'string' && isPeerId(who)

export class MemberList implements DocumentMembers {
  readonly #vaults: OpenVaults
  readonly #vault: Vault
  readonly #loadAclChanges: () => Promise<AclChanges>
  readonly #name: string | undefined
  readonly #resource: Resource<PrivateDocumentEvents>
  #knownStatus: SyncStatus

  /** The members about whom we have asked the directory since the document was opened. */
  readonly #lookedUpIds = new Set<string>()
  /** Lookups run one at a time, so that a large document stays within the client's rate limit. */
  readonly #lookups = new SerialQueue()

  readonly #addLanes = Array.from({ length: ADDS_IN_FLIGHT }, () => new SerialQueue())

  #userIdsJson = ''

  /** `name` is undefined if the document was opened by its URL. */
  constructor(
    vaults: OpenVaults,
    { vault, loadAclChanges }: Replica,
    name: string | undefined,
    resource: Resource<PrivateDocumentEvents>,
  ) {
    this.#vaults = vaults
    this.#vault = vault
    this.#loadAclChanges = loadAclChanges
    this.#name = name
    this.#resource = resource

    this.#knownStatus = vault.status
    this.#identifyMembers()
  }

  /** Call this whenever the vault's status has changed, and before that can close the handles. */
  followStatus(): void {
    const before = this.#knownStatus
    const { status } = this.#vault
    const hasNewAcl = status.aclVersion !== before.aclVersion
    this.#knownStatus = status

    if (hasNewAcl || hasLostAccess(status) !== hasLostAccess(before)) {
      this.emitMembers()
    }
    if (hasNewAcl || status.isSynced !== before.isSynced) {
      this.#identifyMembers()
    }
  }

  emitMembers(): void {
    this.#resource.emit('members', this.list())
  }

  list(): DocumentMember[] {
    const { host, members, status } = this.#vault

    // A removed member cannot read the entry that removed it, so its list is out of date.
    if (hasLostAccess(status)) {
      return []
    }

    return members.acl.members.map((slot) => {
      const id = peerIdText(slot.id)
      return { id, userId: getExtensions(host).userOfKey?.(id), role: slot.role }
    })
  }

  /** Appends the entries that `build` returns, until it has none left. */
  #change(
    what: string,
    build: (changes: AclChanges) => Promise<LogEntry | undefined>,
    limits?: CallOptions,
  ): Promise<void> {
    return this.#vault.changeAcl(what, async () => build(await this.#loadAclChanges()), limits)
  }

  // ---- adding -----------------------------------------------------------------------------------

  add(who: MemberArgument, role: Role, options?: CallOptions): Promise<void> {
    const vault = this.#vault

    // The default timeout begins with a call's turn, because a department can take minutes.
    const waitAndAdd = ({ signal }: { signal: AbortSignal }) => {
      const add = (limits: CallOptions) => this.#add(who, role, limits)
      const shortestLane = this.#addLanes.reduce((a, b) => (b.size < a.size ? b : a))
      return shortestLane.run(() => vault.runCall('add', add, { ...options, signal }))
    }

    return vault.runCall('add', waitAndAdd, {
      ...options,
      timeoutMs: options?.timeoutMs ?? TIMER_MAX_MS,
    })
  }

  async #add(who: MemberArgument, role: Role, limits: CallOptions): Promise<void> {
    checkChoice('add: role', role, ROLES)

    if (isUser(who)) {
      const sharing = await this.#loadSharing()
      return this.#addUser(await sharing.findUser(who.userId), role, limits)
    }

    if (!isPeer(who)) {
      throw new TypeError('add: expected { userId } or a peer id')
    }

    // If the peer id is a user's current identity, we add that user. Any other peer must be a
    // member already.
    if (this.#hasLogins) {
      const sharing = await this.#loadSharing()
      const userId = await sharing.users.findUserId(who)
      sharing.users.checkKey(who)

      const user = userId === undefined ? undefined : await sharing.findUser(userId)
      if (user?.id === who) {
        return this.#addUser(user, role, limits)
      }
    }

    return this.#changeRole(who, role, limits)
  }

  /** Adds a user by its published keys, and sends the share that puts the document in its list. */
  async #addUser(user: UserRecord, role: Role, limits: CallOptions): Promise<void> {
    const share = await (await this.#loadSharing()).prepareShare(user)
    const previousIds = user.previousIds.map(parsePeerId)
    await this.#change(
      'add',
      (changes) => changes.addMember(share.identity, role, previousIds),
      limits,
    )

    // If the member has since moved to another key, this identity is not in the ACL.
    if (this.#vault.members.acl.find(share.identity.id) !== undefined) {
      await share.send()
    }
  }

  /** Changes a member's role. Throws for any other peer, because we lack the keys to add it. */
  async #changeRole(peerId: PeerId, role: Role, limits: CallOptions): Promise<void> {
    const id = parsePeerId(peerId)

    const [slot] = this.#vault.members.acl.findWithSuccessors(id)
    if (slot === undefined) {
      const problem = 'add: this peer is neither a member nor a logged-in user'
      throw new WaypostError('not-found', problem, {
        reason: 'user-unknown',
        hint: 'Send it a URL from `members.invite()`.',
      })
    }

    // The slot has the member's public keys, and adding a member again changes its role.
    await this.#change('add', (changes) => changes.addMember(slot, role, [id]), limits)
  }

  async invite(role: Role, options?: CallOptions): Promise<string> {
    checkChoice('invite: role', role, ROLES)

    const { suite } = this.#vault.host
    const seed = suite.random(INVITATION_SEED_BYTES)
    const guest = await memberKeys(suite, seed)
    const name = this.#name ?? (await this.#findListedName())

    await this.#change('invite', (changes) => changes.invite(guest, role), options)
    return formatUrl({ id: this.#vault.access.id, invitationSeed: seed, name })
  }

  async #findListedName(): Promise<string> {
    const { listedName, readStoredCatalogue } = await loadCode(() => import('../list/catalogue.ts'))
    return listedName(await readStoredCatalogue(this.#vaults), this.#vault.id)
  }

  // ---- removing ---------------------------------------------------------------------------------

  remove(who: MemberArgument, options?: CallOptions): Promise<void> {
    return this.#vault.runCall('remove', (limits) => this.#remove(who, limits), options)
  }

  async #remove(who: MemberArgument, limits: CallOptions): Promise<void> {
    const ids = await this.#findIdsToRemove(who)

    // Removing oneself is leaving, which needs no admin.
    if (ids.some((id) => peerIdText(id) === this.#vault.host.self.id)) {
      const leaving = this.#change('remove', (changes) => changes.leave(), limits)
      return this.#resource.closeOnPurpose(leaving)
    }

    // A member can have several slots, and can move to a new one meanwhile by replacing its key. So
    // each `build` looks for the next slot afresh.
    const slotsToRemove = new Set<AclSlot>()
    const build = async (changes: AclChanges) => {
      const [slot] = ids.flatMap((id) => this.#vault.members.acl.findWithSuccessors(id))
      if (slot === undefined) {
        this.#checkRemoved([...slotsToRemove])
        return undefined
      }

      slotsToRemove.add(slot)
      return changes.remove(slot.id)
    }

    await this.#change('remove', build, limits)
    await this.#withdrawShares(slotsToRemove)
  }

  /** Resolves to the ids under which the ACL may list a user, a peer or an invite URL. */
  async #findIdsToRemove(who: MemberArgument): Promise<Uint8Array[]> {
    // A user may still be a member under identities that it has replaced, and those may have been
    // stolen.
    if (isUser(who)) {
      const sharing = await this.#loadSharing()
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

    const guest = await memberKeys(this.#vault.host.suite, seed)
    return [guest.id]
  }

  /**
   * Checks the slots that we have tried to remove. Throws if there were none, or if one was an
   * invitation that somebody used before our removal reached the edge.
   */
  #checkRemoved(slots: readonly AclSlot[]): void {
    const isUsedInvitation = (slot: AclSlot) =>
      slot.invitation !== undefined && this.#vault.members.acl.endingEntryOf(slot)?.kind === 'join'

    if (slots.length === 0 || slots.some(isUsedInvitation)) {
      const problem = 'remove: there is no such member or unused invitation'
      throw new WaypostError('not-found', problem, { hint: 'See `members.list()`.' })
    }
  }

  async deleteDocument(options?: CallOptions): Promise<void> {
    const vault = this.#vault
    vault.isDeleting = true

    try {
      await this.#change('delete', (changes) => changes.delete(), options)
    } catch (error) {
      // The edge does not confirm a deletion separately. It tells all members that the document is
      // deleted, including us, which rejects every pending change. So that error means success.
      if (!hasErrorCode(error, 'deleted')) {
        throw error
      }
    } finally {
      vault.isDeleting = false
    }

    await withDeadline(this.#withdrawShares(vault.members.acl.members), WITHDRAW_WAIT_MS, () => {})
    await this.#vaults.erasing
  }

  // ---- the user directory -----------------------------------------------------------------------

  readonly #loadSharing = lazy(async () => {
    const { Sharing } = await loadCode(() => import('./sharing.ts'))
    return new Sharing(this.#vaults, this.#vault.id, this.#name)
  })

  get #hasLogins(): boolean {
    const { edge, waypost } = this.#vault.host
    return edge.checksAccess || waypost.userId !== undefined
  }

  /**
   * Takes the document out of these users' lists. Only `add` puts it there, not an invitation. A
   * failure is only reported, because a leftover share grants no access.
   */
  async #withdrawShares(slots: Iterable<AclSlot>): Promise<void> {
    for (const { id, isAddedByAdmin } of slots) {
      if (isAddedByAdmin && this.#hasLogins) {
        await this.#loadSharing()
          .then((sharing) => sharing.withdrawShare(peerIdText(id)))
          .catch(this.#vault.host.report.failure('withdrawing a share'))
      }
    }
  }

  /**
   * Looks up each member's user in the background. A lookup that fails is repeated when the
   * document reconnects or its members change.
   */
  #identifyMembers(): void {
    this.#lookups
      .run(() => this.#lookUpMembers())
      .catch(this.#vault.host.report.failure('looking up members'))
  }

  async #lookUpMembers(): Promise<void> {
    for (const { id, userId: listedUserId } of this.list()) {
      if (this.#vault.isClosing || !this.#hasLogins) {
        return
      }

      // We check a listed user id only once. A member without one is looked up every time.
      const isIdentified = listedUserId !== undefined && this.#lookedUpIds.has(id)
      if (isIdentified) {
        continue
      }

      // The client remembers each user that it finds, and `list()` reads the user ids from there.
      const { users } = await this.#loadSharing()
      const foundUserId = await users.findUserId(id as PeerId)
      this.#lookedUpIds.add(id)

      const userIdsJson = JSON.stringify(this.list().map(({ userId }) => userId))
      if (foundUserId !== listedUserId && userIdsJson !== this.#userIdsJson) {
        this.#userIdsJson = userIdsJson
        this.emitMembers()
      }
    }
  }
}

function hasLostAccess({ problem }: SyncStatus): boolean {
  return problem === 'removed' || problem === 'deleted'
}
