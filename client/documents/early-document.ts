// An *early document* is one that a page has opened from its storage before the client has started,
// so that the user can see and edit it at once. early-documents.ts creates it, and early-handle.ts
// shows it to the application.
//
// It stores the user's edits until the client is ready to take over its Y.Doc, its stored log and
// its presence. The client calls `keepOpen`, `moveTo` and `handOver`, in that order. If it is
// refused or the user signs out first, `end` is called instead.
//
// Nothing is verified here, because the device stores only what it has verified.
//
// A *replica* connects a Y.Doc to this device's storage, to the edge and to peers. A Y.Doc has
// *diverged* if it contains edits that will never be saved.

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { Listeners, OpenHandle } from '../core/index.ts'
import type { EarlyStorage, SharedResource } from '../core/internals.ts'
import type { DocumentEvents, Role, SharedDocument } from './api.ts'
import { DeviceLog, type DeviceLogOptions, TAB_ID_BYTES } from './device-log.ts'
import { diverged, openDiscardChannel } from './divergence.ts'
import { DocumentPresence } from './presence.ts'
import { isVoluntarySignOut, problemError, unsavedEditsError } from './problems.ts'
import { applyUpdates } from './updates.ts'

export interface StoredContent {
  readonly id: string
  readonly role: Role
  readonly doc: Y.Doc
  readonly device: DeviceLog
  readonly roster: readonly Uint8Array[]
}

/** Resolves to undefined unless the device has content, and was a member at its last sync. */
export async function readContent(
  { storage, suite }: EarlyStorage,
  id: string,
): Promise<StoredContent | undefined> {
  const device = new DeviceLog({
    storage,
    name: id,
    tab: toBase64url(suite.random(TAB_ID_BYTES)),
    isServerCopy: false,
    isRosterOnly: false,
    freeStorage: async () => false, // Until the client runs, we delete nothing to make space.
  })

  const { roster, updates } = await device.load()
  const { role } = device
  if (role === undefined || updates.length === 0) {
    return undefined
  }

  const doc = new Y.Doc()
  try {
    applyUpdates(doc, updates)
  } catch {
    return undefined // A harmful update has damaged the Y.Doc. Only a replica can repair that.
  }

  return { id, role, doc, device, roster }
}

type EarlyState =
  /** We store the edits. */
  | 'open'
  /** The client has taken over, and stores them from now on. */
  | 'handed-over'
  /** The client will not take over, and nobody stores them. */
  | 'ended'

export class EarlyDocument {
  readonly id: string
  readonly role: Role
  readonly doc: Y.Doc
  readonly presence = new DocumentPresence()
  readonly device: DeviceLog
  readonly roster: readonly Uint8Array[]
  readonly events = new Listeners<{ change(): void }>('early document', ['change'])
  readonly #storage: EarlyStorage
  /** Tells us when another tab discards the document's unsent edits. */
  readonly #discardChannel: BroadcastChannel | undefined
  #state: EarlyState = 'open'
  #referenceCount = 0
  /** The ordinary document that the running client opens, and that takes over from this one. */
  #clientDocument: SharedResource<DocumentEvents> | undefined
  /** A handle of our own on that document, which keeps it open (see `keepOpen`). */
  #placeholder: OpenHandle<DocumentEvents> | undefined
  #error: WaypostError | undefined

  constructor(storage: EarlyStorage, { id, role, doc, device, roster }: StoredContent) {
    this.id = id
    this.role = role
    this.doc = doc
    this.device = device
    this.roster = roster
    this.#storage = storage

    doc.on('update', this.#storeEdit)
    device.setCommitListener(() => this.#updateStatus())
    void storage.ended.then((error) => this.end(error))
    this.#discardChannel = openDiscardChannel(storage.network, storage.identityId, id)
    this.#discardChannel?.addEventListener('message', () => this.#discard())
  }

  get state(): EarlyState {
    return this.#state
  }

  get identityId(): string {
    return this.#storage.identityId
  }

  /** The safest place that all edits have reached. */
  get saved(): SharedDocument['saved'] {
    if (diverged.has(this.doc) || this.#error?.reason === 'storage-evicted') {
      return 'memory'
    }

    if (this.device.pending.size === 0) {
      return 'edge'
    }

    return this.device.isStored ? 'device' : 'memory'
  }

  get error(): WaypostError | undefined {
    return this.#error
  }

  /** The error with which the client's document has closed, if it has. */
  get closedError(): WaypostError | undefined {
    return this.#clientDocument?.state === 'closed' ? this.#clientDocument.error : undefined
  }

  /** True if the client's document has taken over and then closed, so that nobody stores edits. */
  get isAbandoned(): boolean {
    return this.#state === 'handed-over' && this.#clientDocument?.whenReleased !== undefined
  }

  /** Adds a reference, for a handle or a replica that is loading. Call `release()` to drop it. */
  retain(): this {
    this.#referenceCount++
    return this
  }

  /** Drops a reference. Rejects if it was the last one, and an edit exists only in memory. */
  async release(): Promise<void> {
    this.#referenceCount--

    if (this.#referenceCount > 0) {
      return this.device.commit()
    }

    // This was the last one. After a handover, the client's document looks after the edits.
    if (this.#state === 'handed-over') {
      return this.#placeholder?.close()
    }

    await Promise.all([this.end(), this.#placeholder?.close()])
    await this.device.commit()

    // Edits that the user has given up, by discarding them or by signing out, are no loss.
    const isGivenUp = this.device.isFrozen || isVoluntarySignOut(this.#error)
    if (this.saved === 'memory' && !isGivenUp) {
      throw unsavedEditsError(this.#error)
    }
  }

  /**
   * Keeps the client's document open until our last reference is released. A document shuts down
   * when its last handle closes, and the handles that the application got from us move over to it
   * only later. We therefore open a placeholder handle, which counts in their place.
   */
  keepOpen(document: SharedResource<DocumentEvents>): void {
    this.#clientDocument = document
    this.#placeholder = new OpenHandle(document)
  }

  /** Switches to the client's storage connection and closes ours, while the replica is loading. */
  async moveTo(client: Pick<DeviceLogOptions, 'storage' | 'freeStorage'>): Promise<void> {
    await this.device.moveTo(client)
    await this.#storage.close()
  }

  /**
   * Stops storing edits. The replica must start listening synchronously, or edits would be lost.
   */
  handOver(): void {
    this.#stop('handed-over')
  }

  /** Stores the edits so far, and no later ones. */
  async end(error?: WaypostError): Promise<void> {
    if (this.#state !== 'open') {
      return
    }

    this.#error = error ?? this.#error
    this.#stop('ended')
    await this.device.commit()
    await this.#storage.close()
  }

  #stop(state: EarlyState): void {
    this.doc.off('update', this.#storeEdit)
    this.#discardChannel?.close()

    if (this.#state === 'open') {
      this.#state = state
      this.events.emit('change')
    }
  }

  readonly #storeEdit = (update: Uint8Array): void => {
    // A Y.Doc cannot refuse a reader's edit, so all that we can do is never to save it.
    if (this.role === 'read') {
      diverged.add(this.doc)
    } else {
      this.device.addPending(update)
    }

    this.#updateStatus()
  }

  #discard(): void {
    diverged.add(this.doc)
    void this.device.freeze()
    void this.end(problemError('discarded'))
  }

  #updateStatus(): void {
    const problem = this.#problem
    if (this.#state === 'open' && problem !== this.#error?.code) {
      this.#error = problem && problemError(problem, this.device.failure)
    }

    this.events.emit('change')
  }

  get #problem(): 'storage-failed' | 'read-only' | undefined {
    if (this.device.hasFailed) {
      return 'storage-failed'
    }

    return diverged.has(this.doc) ? 'read-only' : undefined
  }
}
