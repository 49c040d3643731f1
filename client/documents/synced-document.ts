// An open document. The application reaches it through handles (document-handle.ts), while the background sync uses it directly.

import type { Awareness } from 'y-protocols/awareness'
import type { Doc } from 'yjs'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { isPeerId, parsePeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { memberKeys } from '../../protocol/documents/crypto/keys.ts'
import { ROLES } from '../../protocol/documents/entry.ts'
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
import type { DocumentMembers, Member, Role, SharedDocument } from './api.ts'
import { formatUrl, parseUrl } from './document-access.ts'
import type { RosterTask } from './log-sync.ts'
import { type DocumentProblem, problemError } from './problems.ts'
import type { Replica } from './replica.ts'

/** How long `close()` waits for the edge to store the last edits. */
const CLOSE_FLUSH_MS = 1_000

type Events = { status(): void; members(members: Member[]): void }

export class SyncedDocument {
  readonly id: string
  readonly doc: Doc
  readonly awareness: Awareness
  readonly url: string
  readonly members: DocumentMembers = {
    list: () => this.#list(),
    invite: (role, options) => this.#invite(role, options),
    remove: (peerOrUrl, options) => this.#remove(peerOrUrl, options),
  }
  readonly #host: FeatureHost
  readonly #id: Uint8Array
  readonly #replica: Replica
  readonly #listeners = new Listeners<Events>('document', ['status', 'members'])
  readonly #closed: () => void
  #reported: { status: string; version: number }
  #closing: Promise<void> | undefined
  #error: WaypostError | undefined
  /** True if the Y.Doc was edited after `close()`. Such edits are not saved. */
  #hasLateEdit = false

  constructor(host: FeatureHost, id: Uint8Array, replica: Replica, closed: () => void) {
    this.id = replica.id
    this.doc = replica.doc
    this.awareness = replica.presence.awareness
    this.url = formatUrl({ id })
    this.#host = host
    this.#id = id
    this.#replica = replica
    this.#closed = closed
    this.#reported = this.#state
  }

  get role(): Role | undefined {
    return this.problem === 'removed' ? undefined : this.#replica.membership.slot?.role
  }

  get synced(): boolean {
    return this.#replica.log.isSynced
  }

  get saved(): SharedDocument['saved'] {
    const { device } = this.#replica
    if (this.#hasLateEdit || this.#replica.isDamaged) return 'memory'
    if (device.pending.size === 0) return 'edge'
    return this.#host.isPersistent && device.isStored ? 'device' : 'memory'
  }

  get problem(): DocumentProblem | undefined {
    if (this.#replica.isDamaged) return 'damaged'
    return this.#replica.device.hasFailed ? 'storage-failed' : this.#replica.log.problem
  }

  get error(): WaypostError | undefined {
    const { problem } = this
    const refusal = this.#replica.log.refusal?.error
    if (problem === undefined || problem === 'refused' || problem === refusal?.code) return refusal
    if (this.#error?.code !== problem) this.#error = problemError(problem)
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
    if (before.version !== this.#reported.version) this.#listeners.emit('members', this.#list())
    if (before.status !== this.#reported.status) this.#listeners.emit('status')
  }

  /** Resolves as soon as the condition holds. It is checked now and after every status change. */
  async until(what: string, condition: () => boolean, limits?: CallOptions): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const stop = this.on('status', () => condition() && resolve())
    if (condition()) resolve()
    await this.#within(what, promise, limits).finally(stop)
  }

  /** Calls `detached` at the moment from which edits are no longer saved. */
  close(detached?: () => unknown): Promise<void> {
    this.#closing ??= this.#close(detached)
    return this.#closing
  }

  get #state() {
    const status = `${this.role} ${this.synced} ${this.saved} ${this.problem} ${this.hasEnded}`
    return { status, version: this.#replica.membership.roster.version }
  }

  async #close(detached?: () => unknown): Promise<void> {
    const { log } = this.#replica
    const flushed = log.sendDue(true).then(() => log.idle)
    await withDeadline(flushed, CLOSE_FLUSH_MS, () => {})
    this.doc.once('update', () => {
      this.#hasLateEdit = true
    })
    detached?.()
    // If the device's storage hangs, `saved` stays `memory`.
    await withDeadline(this.#replica.close(), DEFAULT_TIMEOUT_MS - CLOSE_FLUSH_MS, () => {})
    this.#closed()
  }

  #list(): Member[] {
    const { roster, hasPassword } = this.#replica.membership
    // A removed member cannot read the entry that removed it, so its list is out of date.
    return hasPassword || this.problem === 'removed'
      ? []
      : roster.members.map(({ id, role }) => ({ id: peerIdText(id), role }))
  }

  async #invite(role: Role, options?: CallOptions): Promise<string> {
    checkChoice('invite: role', role, ROLES)
    const { suite } = this.#host
    const seed = suite.random(32)
    const guest = await memberKeys(suite, seed)
    await this.#change('invite', () => this.#replica.membership.invite(guest, role, wallClockMs()), options)
    return formatUrl({ id: this.#id, seed })
  }

  async #remove(peerOrUrl: string, options?: CallOptions): Promise<void> {
    const { membership } = this.#replica
    const { suite, self } = this.#host
    if (peerOrUrl === self.id) return this.#change('remove', () => membership.leave(), options)
    const seed = parseUrl(String(peerOrUrl))?.seed
    if (seed === undefined && !isPeerId(peerOrUrl))
      throw new TypeError('remove: expected the id of a member, or a URL from `invite`')
    const id = seed ? (await memberKeys(suite, seed)).id : parsePeerId(peerOrUrl)
    let isFound = false
    const build = async () => {
      const entry = await membership.remove(id, wallClockMs())
      isFound ||= entry !== undefined
      if (isFound) return entry
      throw new WaypostError('not-found', 'remove: there is no such member or unused invitation', {
        hint: 'See `members.list()`.',
      })
    }
    await this.#change('remove', build, options)
  }

  async #change(what: string, build: RosterTask['build'], options?: CallOptions): Promise<void> {
    checkOptions(what, options, ['timeoutMs', 'signal'])
    const { log, membership } = this.#replica
    if (membership.hasPassword)
      throw new TypeError(`${what}: a password-protected document has no members. Open it without a password`)
    if (this.role === undefined)
      throw new WaypostError('not-allowed', `${what}: this client is not a member`, {
        hint: 'Ask an admin for a new invitation.',
      })
    if (log.refusal?.isPermanent) throw log.refusal.error
    const task = { ...Promise.withResolvers<void>(), build }
    log.rosterTasks.add(task)
    void log.sendDue()
    await this.#within(what, task.promise, options).finally(() => log.rosterTasks.delete(task))
  }

  #within(what: string, promise: Promise<void>, options?: CallOptions): Promise<void> {
    const limits = limitsOf(what, options, this.#host, () => this.#replica)
    return within(what, limits, () => promise)
  }
}

/** Returns the timeout and abort signals for a call. The timeout error says why the document is not connected, if that is known. */
export function limitsOf(
  what: string,
  { timeoutMs = DEFAULT_TIMEOUT_MS, signal }: CallOptions = {},
  host: FeatureHost,
  replica: () => Replica | undefined,
) {
  const late = () => {
    const cause = replica()?.log.cause
    const options = cause instanceof Error ? { cause, hint: cause.message } : {}
    return new WaypostError('timeout', `${what} did not finish in ${timeoutMs} ms`, options)
  }
  return { timeoutMs, signal, closed: host.signal, late }
}
