// An open document, as the application sees it.

import type { Awareness } from 'y-protocols/awareness'
import type { Doc } from 'yjs'
import { WaypostError } from '../../protocol/core/base/errors.ts'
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
  wallClockMs,
} from '../core/index.ts'
import type { DocumentMembers, Member, Role, SharedDocument } from './api.ts'
import { within } from './deadline.ts'
import { formatLink, parseLink } from './document-link.ts'
import type { RosterTask } from './log-sync.ts'
import type { Replica } from './replica.ts'

/** `close()` waits this long for the edge to take the last edits. */
const FAREWELL_MS = 1_000

type Events = { status(document: SharedDocument): void; members(members: Member[]): void }

export class SyncedDocument implements SharedDocument {
  readonly doc: Doc
  readonly awareness: Awareness
  readonly link: string
  readonly members: DocumentMembers = {
    list: () => this.#list(),
    invite: (role, options) => this.#invite(role, options),
    remove: (peerOrLink, options) => this.#remove(peerOrLink, options),
  }
  readonly #host: FeatureHost
  readonly #id: Uint8Array
  readonly #replica: Replica
  readonly #listeners = new Listeners<Events>('document', ['status', 'members'])
  readonly #closed: () => void
  #reported: { status: string; version: number }
  #closing: Promise<void> | undefined
  /** True after an edit that followed `close()`. Such edits are saved nowhere. */
  #hasLateEdit = false

  constructor(host: FeatureHost, id: Uint8Array, replica: Replica, closed: () => void) {
    this.doc = replica.doc
    this.awareness = replica.presence.awareness
    this.link = formatLink({ id })
    this.#host = host
    this.#id = id
    this.#replica = replica
    this.#closed = closed
    this.#reported = this.#state
    this.doc.once('destroy', () => void this.close())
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

  get problem(): SharedDocument['problem'] {
    if (this.#replica.isDamaged) return 'damaged'
    return this.#replica.device.hasFailed ? 'storage-failed' : this.#replica.log.problem
  }

  get error(): WaypostError | undefined {
    return this.#replica.log.refusal?.error
  }

  readonly on: SharedDocument['on'] = (event, listener) => this.#listeners.add(event, listener)

  /** Emits an event for each thing that has changed. */
  report(): void {
    const before = this.#reported
    this.#reported = this.#state
    if (before.version !== this.#reported.version) this.#listeners.emit('members', this.#list())
    if (before.status !== this.#reported.status) this.#listeners.emit('status', this)
  }

  /** Resolves when the condition holds after a change of status. */
  async until(what: string, isSo: () => boolean, limits?: CallOptions): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const stop = this.on('status', () => isSo() && resolve())
    if (isSo()) resolve()
    await this.#within(what, promise, limits).finally(stop)
  }

  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  get #state() {
    const status = `${this.role} ${this.synced} ${this.saved} ${this.problem}`
    return { status, version: this.#replica.membership.roster.version }
  }

  async #close(): Promise<void> {
    const { log } = this.#replica
    await atMost(
      FAREWELL_MS,
      log.sendDue(true).then(() => log.idle),
    )
    this.doc.once('update', () => {
      this.#hasLateEdit = true
    })
    // If the device's storage hangs, `saved` stays `memory`.
    await atMost(DEFAULT_TIMEOUT_MS - FAREWELL_MS, this.#replica.close())
    this.#closed()
  }

  #list(): Member[] {
    const { roster, hasPassword } = this.#replica.membership
    return hasPassword ? [] : roster.members.map(({ id, role }) => ({ id: peerIdText(id), role }))
  }

  async #invite(role: Role, options?: CallOptions): Promise<string> {
    checkChoice('invite: role', role, ROLES)
    const { suite } = this.#host
    const seed = suite.random(32)
    const guest = await memberKeys(suite, seed)
    await this.#change('invite', () => this.#replica.membership.invite(guest, role, wallClockMs()), options)
    return formatLink({ id: this.#id, seed })
  }

  async #remove(peerOrLink: string, options?: CallOptions): Promise<void> {
    const { membership } = this.#replica
    const { suite, self } = this.#host
    if (peerOrLink === self.id) return this.#change('remove', () => membership.leave(), options)
    const seed = parseLink(String(peerOrLink))?.seed
    if (seed === undefined && !isPeerId(peerOrLink))
      throw new TypeError('remove: expected the id of a member, or a link from `invite`')
    const id = seed ? (await memberKeys(suite, seed)).id : parsePeerId(peerOrLink)
    let isFound = false
    const build = async () => {
      const entry = await membership.remove(id, wallClockMs())
      isFound ||= entry !== undefined
      if (isFound) return entry
      throw new WaypostError('not-found', 'remove: this is no member and no unused link', {
        hint: 'See `members.list()`.',
      })
    }
    await this.#change('remove', build, options)
  }

  async #change(what: string, build: RosterTask['build'], options?: CallOptions): Promise<void> {
    checkOptions(what, options, ['timeoutMs', 'signal'])
    const { log, membership } = this.#replica
    if (membership.hasPassword)
      throw new TypeError(`${what}: a document with a password has no members. Open it without a password`)
    if (this.#closing) throw new WaypostError('closed', 'this document is closed', { hint: 'Open it again.' })
    if (this.role === undefined)
      throw new WaypostError('not-allowed', `${what}: this client is no member`, {
        hint: 'Ask for a new link.',
      })
    if (log.refusal?.isPermanent) throw log.refusal.error
    const task = { ...Promise.withResolvers<void>(), build }
    log.rosterTasks.add(task)
    void log.sendDue()
    await this.#within(what, task.promise, options).finally(() => log.rosterTasks.delete(task))
  }

  #within(what: string, promise: Promise<void>, limits?: CallOptions): Promise<void> {
    const cause = () => this.#replica.log.cause
    return within(what, { ...limits, closed: this.#host.signal, cause }, () => promise)
  }
}

/** Resolves as the promise does, or after that time. */
async function atMost(timeoutMs: number, promise: Promise<void>): Promise<void> {
  let timer: ReturnType<typeof setTimeout> | undefined
  const late = new Promise((resolve) => (timer = setTimeout(resolve, timeoutMs)))
  await Promise.race([promise, late]).finally(() => clearTimeout(timer))
}
