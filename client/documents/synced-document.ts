// An open document. The application reaches it through handles (document-handle.ts), while the
// background sync uses it directly.

import { applyUpdate, Doc } from 'yjs'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue, withDeadline } from '../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { isPeerId, type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { memberKeys } from '../../protocol/documents/crypto/keys.ts'
import { ROLES } from '../../protocol/documents/entry.ts'
import type { RosterSlot } from '../../protocol/documents/roster.ts'
import type { UserRecord } from '../../protocol/users/directory.ts'
import {
  type CallOptions,
  checkChoice,
  checkOptions,
  type FeatureHost,
  Listeners,
  type On,
  wallClockMs,
  within,
} from '../core/index.ts'
import { getExtensions, REAL_TIME } from '../core/internals.ts'
import type { DocumentMembers, DocumentVersion, Member, Role, SharedDocument } from './api.ts'
import { formatUrl, parseUrl } from './document-url.ts'
import type { RosterTask } from './log-sync.ts'
import type { PublishedIdentity } from './membership.ts'
import type { DocumentPresence } from './presence.ts'
import { type DocumentProblem, problemError, unsavedEditsError } from './problems.ts'
import type { Replica } from './replica.ts'
import { restoringUpdate } from './restore.ts'
import { applyUpdates } from './updates.ts'

/** How long `close()` waits for the edge to store edits that are safe on this device. */
const CLOSE_FLUSH_MS = 1_000
/** How much longer it waits if they would otherwise be lost, or for a checkpoint to upload. */
const CLOSE_RESCUE_MS = 9_000
/** How long it waits for the device's storage. */
const CLOSE_STORAGE_MS = 9_000
/**
 * How long `delete()` waits for the document's shares to be withdrawn. The rest are withdrawn in
 * the background.
 */
const WITHDRAW_WAIT_MS = 5_000

/** Looks up users, and tells them about this document (sharing.ts). */
export interface Sharing {
  userIdOf(id: PeerId): Promise<string | undefined>
  find(userId: string): Promise<UserRecord>
  /** Resolves to every key that the user has or had, whether or not it is trusted. */
  keysOf(userId: string): Promise<string[]>
  /** Throws if the key belongs to a user whose new key awaits approval. */
  checkKey(id: PeerId): void
  /**
   * Calls `addMember` with the user's published keys, and then puts the document into the user's
   * list if it resolves to true.
   */
  share(
    user: UserRecord,
    addMember: (identity: PublishedIdentity) => Promise<boolean>,
  ): Promise<void>
  withdraw(id: PeerId): Promise<void>
}

type Person = Parameters<DocumentMembers['add']>[0]

type Events = { status(): void; members(members: Member[]): void }

export class SyncedDocument {
  readonly id: string
  readonly doc: Doc
  readonly presence: DocumentPresence
  readonly url: string
  readonly members: DocumentMembers = {
    list: () => this.#list(),
    invite: (role, options) => this.#invite(role, options),
    add: (who, role, options) =>
      this.#within('add', (limits) => this.#add(who, role, limits), options),
    remove: (who, options) =>
      this.#within('remove', (limits) => this.#remove(who, limits), options),
  }
  /** Resolves to the name that invite URLs carry. */
  findName = async () => ''
  /** True while `delete()` waits for the edge. */
  isDeleting = false
  /** False for the catalogue and for the background sync, which hold no new work of the user. */
  hasHandles = false
  /** Aborted once the document has closed. It outlasts the client's signal, for the last flush. */
  readonly #lifetime = new AbortController()
  readonly #host: FeatureHost
  readonly #id: Uint8Array
  readonly #replica: Replica
  readonly #listeners = new Listeners<Events>('document', ['status', 'members'])
  readonly #closed: () => void
  #reported: Record<'status' | 'members' | 'roster', string>
  #sharing: (() => Promise<Sharing>) | undefined
  /** The members about whom we have asked the directory since the document was opened. */
  readonly #lookedUp = new Set<string>()
  /** The members' user ids after the last lookup, for detecting a change. */
  #memberUsers = ''
  /** Lookups run one at a time, so that a large document stays within the client's rate limit. */
  readonly #lookups = new SerialQueue()
  #closing: Promise<void> | undefined
  #error: WaypostError | undefined
  /** True if the Y.Doc was edited after `close()`. Such edits are not saved. */
  #hasLateEdit = false

  constructor(host: FeatureHost, id: Uint8Array, replica: Replica, closed: () => void) {
    this.id = replica.id
    this.doc = replica.doc
    this.presence = replica.presence
    this.url = formatUrl({ id, room: replica.room })
    this.#host = host
    this.#id = id
    this.#replica = replica
    this.#closed = closed
    this.#reported = this.#state
  }

  get role(): Role | undefined {
    return this.#hasLostAccess ? undefined : this.#replica.membership.role
  }

  /** The room that this document belongs to, if any. */
  get room(): string | undefined {
    return this.#replica.room
  }

  /** Proves this member's role to the edge. A room's document changes it with each rotation. */
  get accessKey(): Uint8Array {
    return this.#replica.membership.self.accessKey
  }

  get #hasLostAccess(): boolean {
    return this.problem === 'removed' || this.problem === 'deleted'
  }

  get isErased(): boolean {
    return this.problem === 'deleted' && this.#replica.device.isFrozen
  }

  get synced(): boolean {
    return this.#replica.log.isSynced
  }

  get saved(): SharedDocument['saved'] {
    const { device, isDamaged, hasDiverged } = this.#replica
    if (this.#hasLateEdit || isDamaged || hasDiverged || this.isErased) {
      return 'memory'
    }

    if (this.#eviction !== undefined) {
      return 'memory'
    }

    if (device.pending.size === 0) {
      return 'edge'
    }

    return this.#host.self.isPersistent && device.isStored ? 'device' : 'memory'
  }

  get problem(): DocumentProblem | undefined {
    const { log, device } = this.#replica
    const storageProblem = device.hasFailed ? 'storage-failed' : undefined
    return this.#problemOfCopy ?? storageProblem ?? log.problem ?? this.#problemOfReader
  }

  get #problemOfCopy(): DocumentProblem | undefined {
    const { log, isDamaged, isDiscarded } = this.#replica
    if (log.problem === 'deleted') {
      return 'deleted'
    }

    if (isDiscarded) {
      return 'discarded'
    }

    return isDamaged ? 'damaged' : undefined
  }

  get #problemOfReader(): DocumentProblem | undefined {
    const { membership, hasDiverged } = this.#replica
    return hasDiverged && membership.isReader ? 'read-only' : undefined
  }

  get error(): WaypostError | undefined {
    const { problem } = this
    const refusal = this.#replica.log.refusal?.error
    if (problem === undefined || problem === 'refused' || problem === refusal?.code) {
      return refusal
    }

    if (this.#error?.code !== problem) {
      this.#error = problemError(problem)
    }

    return this.#error
  }

  /** True if the document will not sync again unless it is reopened. */
  get hasEnded(): boolean {
    return (
      this.problem === 'removed' ||
      this.problem === 'damaged' ||
      this.#replica.log.refusal?.isPermanent === true
    )
  }

  readonly on: On<Events> = (event, listener) => this.#listeners.add(event, listener)

  acceptInvitation(invitation: Replica['membership']['invitation']): void {
    this.#replica.membership.invitation = invitation
    void this.#replica.log.sendDue()
  }

  /** Emits `members` and `status` events if anything has changed since the last call. */
  report(): void {
    const before = this.#reported
    this.#reported = this.#state

    if (before.members !== this.#reported.members) {
      this.#listeners.emit('members', this.#list())
    }

    if (before.roster !== this.#reported.roster) {
      this.#identifyMembers()
    }

    if (before.status !== this.#reported.status) {
      this.#listeners.emit('status')
    }
  }

  /**
   * Enables the member functions that need the user directory. A document that only syncs in the
   * background does without them.
   */
  enableSharing(load: () => Promise<Sharing>): void {
    this.#sharing = load
    this.#identifyMembers()
  }

  /** Resolves as soon as the condition holds. It is checked now and after every status change. */
  async until(what: string, condition: () => boolean, limits?: CallOptions): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const stop = this.on('status', () => condition() && resolve())

    if (condition()) {
      resolve()
    }

    await within(what, limitsOf(what, limits, this.#host, this.#replica), () => promise).finally(
      stop,
    )
  }

  async sync(options: CallOptions = {}): Promise<void> {
    checkOptions('sync', options, ['timeoutMs', 'signal'])
    await this.#whileSyncable(options, (signal) => this.#replica.log.sync(signal))

    if (this.#eviction !== undefined) {
      throw this.#eviction
    }
  }

  /** The error for edits that closing the document has lost, or would lose now. */
  get lossError(): WaypostError | undefined {
    if (!this.#hasOnlyCopy) {
      return undefined
    }

    return unsavedEditsError(this.#eviction ?? this.error ?? this.#replica.log.cause)
  }

  /** After an eviction even the edge's copy may be out of reach, because its keys were here. */
  get #eviction(): WaypostError | undefined {
    const cause = this.#host.signal.reason?.cause
    return cause?.reason === 'storage-evicted' ? cause : undefined
  }

  get #hasOnlyCopy(): boolean {
    const { device, isDiscarded, hasUnsentEdits, hasUnsavableEdits } = this.#replica
    const isGivenUp = isDiscarded || device.isFrozen
    if (!this.hasHandles || isGivenUp) {
      return false
    }

    const isOnDevice = this.#host.self.isPersistent && device.isStored && !this.#eviction
    return hasUnsavableEdits || (hasUnsentEdits && !isOnDevice)
  }

  /** Why the document cannot sync. The edge can take edits even if the device's storage fails. */
  get syncError(): WaypostError | undefined {
    const { log } = this.#replica
    const problem = this.#problemOfCopy ?? log.confirmedProblem ?? this.#problemOfReader
    if (problem === undefined) {
      return undefined
    }

    if (problem === 'refused' || problem === log.refusal?.error.code) {
      return log.refusal?.error ?? new WaypostError('not-allowed', 'the edge refused this client')
    }

    return problemError(problem)
  }

  /** Runs the work under the call's limits, and rejects as soon as the document cannot sync. */
  async #whileSyncable(
    options: CallOptions,
    work: (signal: AbortSignal) => Promise<void>,
  ): Promise<void> {
    const failed = new AbortController()
    const check = () => this.syncError && failed.abort(this.syncError)
    const stopChecking = this.on('status', check)
    check()

    const limits = limitsOf('sync', options, this.#host, this.#replica)
    const closed = AbortSignal.any([failed.signal, this.#lifetime.signal])
    await within('sync', { ...limits, closed }, work).finally(stopChecking)
  }

  async versionAt(date: Date, options?: CallOptions): Promise<DocumentVersion> {
    const dateMs = date?.getTime?.()
    if (!(dateMs >= 0)) {
      throw new TypeError('versionAt: expected a valid Date')
    }

    const download = async (limits: CallOptions) => {
      for (;;) {
        await this.until('versionAt', () => this.synced, limits)
        const stored = await this.#replica.log.readVersion(dateMs)
        if (stored !== undefined) {
          return stored
        }
      }
    }

    const { updates, savedAtMs } = await this.#within('versionAt', download, options)

    const doc = new Doc()
    applyUpdates(doc, updates)
    return { doc, savedAt: new Date(savedAtMs) }
  }

  async restore(version: DocumentVersion, options?: CallOptions): Promise<void> {
    if (!(version?.doc instanceof Doc)) {
      throw new TypeError('restore: expected a version from `versionAt()`')
    }

    const replaceContent = async (limits: CallOptions) => {
      // The edit can delete only the content that this client has read.
      await this.sync(limits)

      if (this.role !== 'admin') {
        throw new WaypostError('not-allowed', 'only an admin can restore an earlier version')
      }

      const update = restoringUpdate(this.doc, version.doc)
      if (update === undefined) {
        throw new WaypostError(
          'too-large',
          'restore: the content is nested too deeply to replace',
          {
            hint: 'Pass `version.doc` as the `doc` of a new document.',
          },
        )
      }

      applyUpdate(this.doc, update)
      await this.sync(limits)
    }

    await this.#within('restore', replaceContent, options)
  }

  async delete(options?: CallOptions): Promise<void> {
    // The application's server is the admin of a room's document.
    if (this.role !== 'admin') {
      this.#requireMemberList('delete')
    }

    const { membership } = this.#replica
    this.isDeleting = true

    // The edge confirms a deletion as it does for every member, which ends all changes with this
    // error.
    await this.changeRoster('delete', () => membership.delete(), options).catch((error) => {
      this.isDeleting = false
      if (error.code !== 'deleted') {
        throw error
      }
    })

    const withdrawAll = async () => {
      for (const slot of membership.roster.members) {
        await this.#withdrawShare(slot)
      }
    }

    await withDeadline(withdrawAll(), WITHDRAW_WAIT_MS, () => {})
  }

  /**
   * Calls `detached` at the moment from which edits are no longer saved. It never rejects, so read
   * `lossError` afterwards.
   */
  close(detached?: () => unknown): Promise<void> {
    this.#closing ??= this.#close(detached)
    return this.#closing
  }

  get #state() {
    const problems = `${this.problem} ${this.#replica.log.confirmedProblem}`
    const status = `${this.role} ${this.synced} ${this.saved} ${problems} ${this.hasEnded}`
    const { version } = this.#replica.membership.roster
    const members = `${version} ${this.#hasLostAccess} ${this.#memberUsers}`

    return { status, members, roster: `${version} ${this.synced}` }
  }

  async #close(detached?: () => unknown): Promise<void> {
    const { log, device } = this.#replica
    const mayBeReachable = log.isSynced || (this.hasHandles && log.cause === undefined)
    await Promise.all([
      mayBeReachable && this.#flush(CLOSE_FLUSH_MS),
      withDeadline(device.commit(), CLOSE_FLUSH_MS, () => {}),
    ])

    // A client that was closed by an error, such as a sign-out, has lost its access to the edge.
    const hasClientFailed = this.#host.signal.reason?.cause !== undefined
    if (!hasClientFailed) {
      await this.#finishUploads()
    }

    this.doc.once('update', () => {
      this.#hasLateEdit = true
    })
    detached?.()

    // If the device's storage hangs, `saved` stays `memory`.
    await withDeadline(this.#replica.close(), CLOSE_STORAGE_MS, () => {})
    this.#lifetime.abort(new WaypostError('closed', 'this document is closed'))
    this.#closed()
  }

  /** Without the wait for a checkpoint, a writer who never stays long would never finish one. */
  async #finishUploads(): Promise<void> {
    const { checkpointWritten } = this.#replica.log
    const deadlineMs = REAL_TIME.nowMs() + CLOSE_RESCUE_MS

    if (checkpointWritten !== undefined) {
      await withDeadline(checkpointWritten, CLOSE_RESCUE_MS, () => {})
    }

    if (this.#hasOnlyCopy) {
      await this.#flush(Math.max(1, deadlineMs - REAL_TIME.nowMs()))
    }
  }

  /** Tries to send what is pending, including the edits that the user makes in the meantime. */
  async #flush(timeoutMs: number): Promise<void> {
    const replica = this.#replica
    if (replica.device.pending.size === 0 && replica.log.rosterTasks.size === 0) {
      return
    }

    const sendAll = async (signal: AbortSignal) => {
      do {
        await replica.log.sync(signal)
      } while (replica.hasUnsentEdits)
    }

    // After a failure, the edits either wait on the device or are reported by `lossError`.
    await this.#whileSyncable({ timeoutMs }, sendAll).catch(() => {})
  }

  #list(): Member[] {
    const { roster, hasPassword, room } = this.#replica.membership

    // A removed member cannot read the entry that removed it, so its list is out of date.
    return (hasPassword || room || this.#hasLostAccess ? [] : roster.members).map(
      ({ id, role }) => ({
        id: peerIdText(id),
        userId: getExtensions(this.#host).userOfKey?.(peerIdText(id)),
        role,
      }),
    )
  }

  /** The directory, if this client's edge can have one. */
  get #directory(): Promise<Sharing> | undefined {
    return this.#host.edge.checksAccess || this.#host.waypost.userId !== undefined
      ? this.#sharing?.()
      : undefined
  }

  /** A lookup that fails is repeated when the document reconnects or its members change. */
  #identifyMembers(): void {
    const identify = async () => {
      for (const { id, userId } of this.#list()) {
        const isKnown = userId !== undefined && this.#lookedUp.has(id)
        const directory = isKnown || this.#closing ? undefined : await this.#directory
        if (directory === undefined) {
          continue
        }

        const found = await directory.userIdOf(id as PeerId)
        this.#lookedUp.add(id)

        if (found !== userId) {
          this.#memberUsers = JSON.stringify(this.#list().map((member) => member.userId))
          this.report()
        }
      }
    }

    this.#lookups.run(identify).catch(this.#host.report.failure('looking up members'))
  }

  async #find(who: Person): Promise<UserRecord | undefined> {
    if (typeof who !== 'string') {
      return (await this.#sharing?.())?.find(who.userId)
    }

    const directory = await this.#directory
    const userId = await directory?.userIdOf(who as PeerId)
    directory?.checkKey(who as PeerId)

    return userId === undefined ? undefined : directory?.find(userId)
  }

  async #add(who: Person, role: Role, limits: CallOptions): Promise<void> {
    this.#requireMemberList('add')
    checkChoice('add: role', role, ROLES)

    if (typeof who === 'string' ? !isPeerId(who) : typeof who?.userId !== 'string') {
      throw new TypeError('add: expected { userId } or a peer id')
    }

    const { membership } = this.#replica
    const add = async (identity: PublishedIdentity, previousIds: readonly string[]) => {
      await this.#change(
        'add',
        () => membership.addMember(identity, role, wallClockMs(), previousIds.map(parsePeerId)),
        limits,
      )

      // A member that has moved to another key needs no share.
      return membership.roster.find(identity.id) !== undefined
    }

    const user = await this.#find(who)
    if (user !== undefined && (typeof who !== 'string' || user.id === who)) {
      return (await this.#sharing?.())?.share(user, (identity) => add(identity, user.previousIds))
    }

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

  async #invite(role: Role, options?: CallOptions): Promise<string> {
    this.#requireMemberList('invite')
    checkChoice('invite: role', role, ROLES)

    const { suite } = this.#host
    const seed = suite.random(32)
    const guest = await memberKeys(suite, seed)
    const name = await this.findName()
    await this.#change(
      'invite',
      () => this.#replica.membership.invite(guest, role, wallClockMs()),
      options,
    )

    return formatUrl({ id: this.#id, seed, name })
  }

  async #remove(who: Person, limits: CallOptions): Promise<void> {
    this.#requireMemberList('remove')
    const { membership } = this.#replica
    const { suite, self } = this.#host
    const seed = typeof who === 'string' ? parseUrl(who)?.seed : undefined
    const peer = typeof who === 'string' && isPeerId(who) ? who : undefined
    const userId = typeof who === 'string' ? undefined : who?.userId
    if (seed === undefined && peer === undefined && typeof userId !== 'string') {
      throw new TypeError('remove: expected { userId } or a peer id, or a URL from `invite`')
    }

    // A user may still be a member under identities that it has replaced, and those may have been
    // stolen.
    const userKeys = userId === undefined ? [] : await (await this.#sharing?.())?.keysOf(userId)
    const peers = peer === undefined ? (userKeys ?? []) : [peer]
    if (peers.includes(self.id)) {
      return this.#change('remove', () => membership.leave(), limits)
    }

    const ids = seed ? [(await memberKeys(suite, seed)).id] : peers.map(parsePeerId)
    let removed: RosterSlot | undefined

    // This runs again after every change of the roster, until none of the member's slots is left.
    const build = async () => {
      const [slot] = ids.flatMap((id) => membership.roster.follow(id))
      removed = slot ?? removed

      const isUsedInvitation =
        removed?.invitation && membership.roster.entries[removed.until - 1]?.kind === 'join'
      if (removed && !isUsedInvitation) {
        return slot && membership.remove(slot.id, wallClockMs())
      }

      throw new WaypostError('not-found', 'remove: there is no such member or unused invitation', {
        hint: 'See `members.list()`.',
      })
    }

    await this.#change('remove', build, limits)

    if (removed) {
      await this.#withdrawShare(removed)
    }
  }

  /**
   * Never rejects, because a share that is left behind opens nothing, and its recipient can dismiss
   * it.
   */
  async #withdrawShare({ id, isAdded }: RosterSlot): Promise<void> {
    if (!isAdded) {
      return
    }

    await this.#directory
      ?.then((sharing) => sharing.withdraw(peerIdText(id)))
      .catch(this.#host.report.failure('withdrawing a share'))
  }

  #requireMemberList(what: string): void {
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

  async #change(what: string, build: RosterTask['build'], options?: CallOptions): Promise<void> {
    this.#requireMemberList(what)
    return this.changeRoster(what, build, options)
  }

  /** Appends the entries that `build` returns, until it has none left and the edge has them all. */
  async changeRoster(what: string, build: RosterTask['build'], options?: CallOptions) {
    const { log } = this.#replica
    if (this.role === undefined) {
      throw new WaypostError('not-allowed', `${what}: this client is not a member`, {
        hint: 'Ask an admin for a new invitation.',
      })
    }

    if (log.refusal?.isPermanent) {
      throw log.refusal.error
    }

    const task = { ...Promise.withResolvers<void>(), build }
    log.rosterTasks.add(task)
    void log.sendDue()
    await this.#within(what, () => task.promise, options).finally(() =>
      log.rosterTasks.delete(task),
    )
  }

  /**
   * Runs the work under the call's limits. The work passes the limits that it is given on to its
   * own steps.
   */
  async #within<Result>(
    what: string,
    work: (limits: CallOptions) => Promise<Result>,
    options: CallOptions = {},
  ): Promise<Result> {
    checkOptions(what, options, ['timeoutMs', 'signal'])
    const limits = limitsOf(what, options, this.#host, this.#replica)
    return within(what, limits, (signal) => work({ ...options, signal }))
  }
}

/**
 * Returns the timeout and abort signals for a call. The timeout error says why the document is not
 * connected, if that is known.
 */
export function limitsOf(
  what: string,
  { timeoutMs = DEFAULT_TIMEOUT_MS, signal }: CallOptions = {},
  host: FeatureHost,
  { log }: Replica,
) {
  const late = () => {
    const { cause } = log
    const why = cause instanceof Error ? `: ${cause.message}` : ''
    const options = cause instanceof WaypostError ? { cause, hint: cause.hint } : { cause }

    return new WaypostError('timeout', `${what} did not finish in ${timeoutMs} ms${why}`, options)
  }

  return { timeoutMs, signal, closed: host.signal, late }
}
