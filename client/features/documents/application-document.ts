// A document as the application has it, from the first `openDocument()` until its last handle has
// closed. It has its local document at once, and brings that up to date in three steps:
//
// 1. If the client is still starting, we load this device's copy by ourselves.
// 2. Once the client is ready, we find the document's keys, and start its replica. That loads the
//    copy if we have not. Temporary failures are retried.
// 3. If this device does not know yet that we are a member, we wait for the edge to admit us.
//
// The document is *ready* when it has its content, from this device or from the edge.
//
// A Y.Doc cannot refuse an edit, so a document closes in two stages:
//
// 1. It stops syncing, for example because the user's login has ended, and the handles' `state`
//    becomes `closed`. An editor is usually still attached, so edits are still saved on the device.
// 2. The resource ends, normally when the application has called `close()` on the last handle.
//    Nothing is saved after that, and a later edit is reported as an uncaught error.

import { asLimitError, WaypostError } from '../../../protocol/core/base/errors.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { orAborted, withDeadline } from '../../../protocol/core/base/promises.ts'
import { isUnguessable } from '../../../protocol/core/crypto/passphrase-key.ts'
import { problemError } from '../../../protocol/features/documents/problems.ts'
import {
  asLoadError,
  type BaseWaypost,
  delayClientUntil,
  delayClose,
  type EarlyStorage,
  getClientEarly,
  getOpenHandle,
  ignoreStorageFailure,
  keepTrying,
  Listeners,
  oncePer,
  openEarlyStorage,
  type Resource,
} from '../../host/index.ts'
import type { PrivateDocumentEvents, Role } from './api.ts'
import { LocalDocument } from './local-document.ts'
import type { MemberList } from './members/member-list.ts'
import type { OpenSettings } from './open-replica.ts'
import { DocumentPresence } from './peers/presence.ts'
import type { Replica } from './replica.ts'
import { readStoredContent } from './storage/stored-copy.ts'
import type { DocumentTarget } from './vault/document-url.ts'
import { FirstView } from './vault/first-view.ts'
import { openVaultChannel, reportUncaught, type VaultStore } from './vault/local-vault.ts'
import type { OpenVaults } from './vault/open-vaults.ts'
import { derivePasswordSeed, toShortcutKey } from './vault/storage-keys.ts'
import type { Vault } from './vault/vault.ts'
import { preload, type VaultSource } from './vault/vault-source.ts'
import type { Doc } from './yjs.ts'

/** How long closing waits for the replica, if nothing else can save the edits. */
const CLOSE_WAIT_MS = 10_000

/** How long it then waits for a replica that is loading. That is slower only if storage hangs. */
const LOADING_WAIT_MS = 1_000

/** The options of a document, checked and with their defaults. */
export interface DocumentSettings extends OpenSettings {
  /** The application's own Y.Doc. */
  readonly doc: Doc | undefined

  /** Set for a private document. */
  loadMemberList?(): Promise<{ readonly MemberList: typeof MemberList }>
}

/** What the application's calls need. It exists once we are admitted. */
export interface Engine {
  readonly vaults: OpenVaults
  readonly vault: Vault
  readonly replica: Replica

  /** Undefined for a room's document. */
  readonly members: MemberList | undefined
}

// Without the annotation, a Worker that imports only `fields` would contain the whole client.
export const loadEngine = /* @__PURE__ */ preload(() => import('./open-replica.ts'))

/**
 * A client's documents, until they have closed without losing edits, or the application has been
 * told of that. The `close()` of a document's handle normally does so, and otherwise the client's.
 */
export const getApplicationDocuments = oncePer((waypost: BaseWaypost) => {
  const documents = new Set<ApplicationDocument>()

  const closeAll = async () => {
    await Promise.all([...documents].map(({ resource }) => resource.end(waypost.error)))
    const [loss] = [...documents].flatMap((document) => document.takeLoss() ?? [])

    // We can reject the application's own call. Otherwise nobody is there to catch the error.
    if (loss !== undefined && waypost.error === undefined) {
      throw loss
    }

    // A sign-out without a `reason` is voluntary, so the user has agreed to give up unsent work.
    const isAgreed = waypost.error?.code === 'signed-out' && waypost.error.reason === undefined
    if (loss !== undefined && !isAgreed) {
      reportUncaught(loss)
    }
  }

  getClientEarly(waypost, 'openDocument').unsavedEditChecks.add(() =>
    [...documents].some(({ local, resource }) => {
      return !resource.closed.aborted && local.hasUnsentEdits && !local.vault.isStored
    }),
  )

  waypost.signal.addEventListener('abort', () => delayClose(waypost, closeAll()))
  return documents
})

/** The document that most recently used each Y.Doc, which the application may reuse. */
const documentsByDoc = new WeakMap<Doc, ApplicationDocument>()

export class ApplicationDocument implements VaultSource {
  readonly waypost: BaseWaypost
  readonly target: DocumentTarget
  readonly resource: Resource<PrivateDocumentEvents>
  readonly local: LocalDocument
  readonly firstView: FirstView
  readonly presence = new DocumentPresence()

  /** `status` also fires after the first stage of closing, unlike the resource's events. */
  readonly events = new Listeners<{ status(): void }>('document', ['status'])

  /** These are set by the second and the third step. */
  vault: Vault | undefined
  engine: Engine | undefined

  /** Resolves after the second step, to the function that takes the third. */
  readonly whenStarted: Promise<() => Promise<Engine>>

  /** Rejects if we end before we are admitted. */
  readonly whenAdmitted: Promise<Engine>

  readonly #settings: DocumentSettings

  /** Ends the three steps. That may be later than the resource's end, for the sake of edits. */
  readonly #givingUp = new AbortController()

  /** Open from the first step until the client's storage has taken its place. */
  #earlyStorage: EarlyStorage | undefined

  /** Why the latest attempt to start the client or the replica has failed. */
  #failure: WaypostError | undefined

  /** Resolved while the edge is needed for the document's key, and cannot be reached. */
  #keyMissing = Promise.withResolvers<void>()

  #loss: WaypostError | undefined
  /** Set while the document's room is not online. */
  #offlineRoom: { readonly error: WaypostError | undefined } | undefined
  #reported: readonly unknown[]

  constructor(
    waypost: BaseWaypost,
    target: DocumentTarget,
    settings: DocumentSettings,
    resource: Resource<PrivateDocumentEvents>,
    predecessor: Promise<unknown> | undefined,
  ) {
    this.target = target
    this.resource = resource
    this.local = new LocalDocument(settings.doc)
    this.firstView = new FirstView(waypost, resource.closed)
    this.waypost = waypost
    this.#settings = settings
    this.#reported = this.#reportedFields

    // An unlisted document is the application's own bookkeeping, which no user is looking at.
    if (settings.listed) {
      this.firstView.show()
    }

    const { local } = this
    local.vault.onChange = this.#update
    local.doc.once('destroy', () => void resource.end())

    // The application may go on using a Y.Doc of its own, or reopen the document with ours.
    local.onLostEdit = () => {
      if (settings.doc === undefined && documentsByDoc.get(local.doc) === this) {
        const problem = 'an edit was not saved, because its document is closed'
        reportUncaught(new WaypostError('closed', problem, { cause: resource.error }))
      }
    }

    // A document that has stopped syncing still saves its Y.Doc, until another one takes that over.
    const earlier = documentsByDoc.get(local.doc)
    const earlierEnd =
      earlier?.resource.state === 'closed' && earlier.resource.end(earlier.resource.error)
    documentsByDoc.set(local.doc, this)
    getApplicationDocuments(waypost).add(this)

    resource.onEnd = (error) => this.#close(error)
    resource.timeoutError = () => resource.error ?? this.vault?.connectionError

    this.whenStarted = this.#start(
      predecessor || earlierEnd ? Promise.all([predecessor, earlierEnd]) : undefined,
    )
    this.whenAdmitted = this.whenStarted.then((admit) => admit())
    this.whenAdmitted.catch((error) => resource.end(error))
  }

  // ---- what the handles show --------------------------------------------------------------------

  /** An editor that follows the role must stop once a failure has ended all saving. */
  get role(): Role | undefined {
    const hasFailed = this.resource.closed.aborted && this.resource.error !== undefined
    return hasFailed ? undefined : (this.vault?.status ?? this.local).role
  }

  /** True if an editor may be attached, whose edits must be saved after syncing has stopped. */
  get isInUse(): boolean {
    return this.resource.isReady || this.local.ownWorkSaved !== 'edge'
  }

  /** A room's document is online only while its room is. */
  setRoomOffline(isOffline: boolean, error: WaypostError | undefined): void {
    this.#offlineRoom = isOffline ? { error } : undefined
    this.#update()
  }

  /** Passes the state on to the handles. Call it whenever anything may have changed. */
  readonly #update = (): void => {
    const { resource, local } = this
    const status = this.engine?.vault.status
    const isCurrent = status?.isSynced && this.engine?.replica.live.hasHeardOthers
    const error = this.#findError()

    // Once the device's copy is erased or discarded, no more edits can be saved. So we skip to the
    // second stage of closing, as we do if the application has never used the document.
    if (local.isDiscarded || status?.hasEnded) {
      const maySaveEdits = this.isInUse && !local.vault.isFrozen && error?.code !== 'discarded'
      if (maySaveEdits) {
        resource.setState('closed', error)
      } else {
        void resource.end(error)
      }
    } else if (resource.isReady || (status ? isCurrent || local.hadContent : this.#earlyStorage)) {
      resource.setState(isCurrent && !this.#offlineRoom ? 'online' : 'offline', error, true)
    } else {
      resource.setState('loading', error)
    }

    const before = this.#reported
    this.#reported = this.#reportedFields
    if (this.#reported.some((value, index) => value !== before[index])) {
      this.events.emit('status')
    }
  }

  get #reportedFields(): readonly unknown[] {
    const { error } = this.resource
    return [this.role, this.local.ownWorkSaved, error?.code, error?.attachmentId]
  }

  /** Keeps the current error if the new one says the same, so that retries cause no events. */
  #findError(): WaypostError | undefined {
    const current = this.resource.error
    const error = this.vault ? this.#findVaultError(this.vault) : this.#findLocalError()

    return error?.message === current?.message ? current : error
  }

  #findVaultError({ status, error, connectionError }: Vault): WaypostError | undefined {
    if (this.resource.isReady || (this.engine && (this.local.hadContent || status.hasEnded))) {
      const lasting = asLimitError(connectionError) ?? this.#findLoadError(connectionError)
      return error ?? (status.hasEnded ? undefined : lasting)
    }

    // If the edge knows none of our keys, waiting for admission ends with a better error.
    const isUnknown = status.problem === 'refused' && status.refusal === undefined
    const failure = status.lossCount > 0 ? connectionError : asLoadError(connectionError)
    return (isUnknown ? undefined : error) ?? failure
  }

  #findLoadError(connectionError: WaypostError | undefined): WaypostError | undefined {
    return asLoadError(connectionError) ?? asLoadError(this.#offlineRoom?.error)
  }

  #findLocalError(): WaypostError | undefined {
    const { isDiscarded, vault, role, hasDiverged } = this.local
    if (isDiscarded) {
      return problemError('discarded')
    }
    if (vault.failure !== undefined) {
      return problemError('storage-failed', vault.failure)
    }
    if (role === 'read' && hasDiverged) {
      return problemError('read-only')
    }

    return this.#earlyStorage ? asLoadError(this.#failure) : this.#failure
  }

  // ---- starting ---------------------------------------------------------------------------------

  async #start(predecessor: Promise<unknown> | undefined): Promise<() => Promise<Engine>> {
    const { local, resource } = this
    const { signal } = this.#givingUp
    const waypost = this.waypost

    const clientReady = this.#followClient(signal)
    clientReady.catch(() => {}) // It is awaited below, unless we have ended by then.

    if (predecessor !== undefined) {
      await predecessor
    }

    // The application's own Y.Doc must not get the content of a user who turns out to be another.
    if (this.#settings.doc === undefined) {
      await this.#loadEarly()
    }

    // With no stored copy to show, the download competes with nothing. `#findKey` reports a
    // failure.
    if (this.#earlyStorage === undefined && typeof location !== 'undefined') {
      loadEngine().catch(() => {})
    }

    await clientReady
    if (this.#earlyStorage !== undefined && this.#earlyStorage.identityId !== waypost.id) {
      throw new WaypostError('identity-conflict', 'the document was opened for another identity', {
        reason: 'identity-replaced',
        hint: 'Another user has logged in, or this one has a new identity. Open the document again.',
      })
    }

    const { code, vaults, memberCode, found } = await this.#findKey(signal)

    if (local.vault.id !== undefined && local.vault.id !== toBase64url(found.access.id)) {
      throw new WaypostError('identity-conflict', 'this name now belongs to another document', {
        reason: 'identity-replaced',
        hint: 'Open it again, and pass this `doc` to keep the content.',
      })
    }

    const { replica, admit } = await code.openReplica(vaults, found, this.#settings, this)
    const { vault } = replica
    this.vault = vault
    vault.events.add('status', () => {
      this.engine?.members?.followStatus()
      this.#update()
    })
    void local.vault.commit().then(() => this.#earlyStorage?.close())
    this.#forgetRecoveredLosses()

    return async () => {
      this.#update()
      await admit(resource.closed)

      const members =
        memberCode && new memberCode.MemberList(vaults, replica, found.origin.name, resource)
      this.engine = { vaults, vault, replica, members }

      this.#update()
      members?.emitMembers()

      return this.engine
    }
  }

  /** Loads the code, and finds the document's id and key. Temporary failures are retried. */
  async #findKey(signal: AbortSignal) {
    let hasCode = false

    const find = async () => {
      const [code, memberCode] = await Promise.all([
        loadEngine(),
        this.#settings.loadMemberList?.(),
      ])
      hasCode = true

      const vaults = code.getOpenVaults(this.waypost)
      return { code, vaults, memberCode, found: await vaults.find(this.target, code.findAccess) }
    }

    const onFailure = (error: WaypostError) => {
      this.#showFailure(error)
      if (hasCode) {
        this.#keyMissing.resolve()
      }
    }

    const result = await orAborted(keepTrying(find, signal, onFailure), signal)
    this.#keyMissing = Promise.withResolvers()

    return result
  }

  /**
   * Resolves once we have all the unsent work that this device has stored. A device that cannot get
   * the document's key has stored none, so its only edits are those in memory.
   */
  whenUnsentWorkIsLoaded(): Promise<unknown> {
    const isLoaded = this.local.vault.id !== undefined
    return isLoaded ? this.whenStarted : Promise.race([this.whenStarted, this.#keyMissing.promise])
  }

  /** Resolves when the client is ready. Until then, we fail and close when it does. */
  #followClient(signal: AbortSignal): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()

    getOpenHandle(this.waypost, 'openDocument').follow(signal, ({ state, error, isReady }) => {
      if (state === 'closed') {
        void this.resource.end(error)
        reject(this.waypost.signal.reason)
      } else if (isReady) {
        resolve()
      } else {
        this.#showFailure(error)
      }
    })

    return orAborted(promise, signal)
  }

  #showFailure(error: WaypostError | undefined): void {
    this.#failure = error
    this.#update()
  }

  /**
   * Shows the stored copy if this device has all of it, and we were a member at its last sync.
   * After a failure of the storage we leave that to the client, which then repairs or reports it.
   */
  async #loadEarly(): Promise<void> {
    const { target, local } = this
    const opening = openEarlyStorage(this.waypost, 'documents')
    const reading = opening.then((early) => early && this.#read(early)).catch(ignoreStorageFailure)

    // Starting the client blocks the page's thread, so a quick read goes first. The read is slow
    // only with a guessable password, whose key must be derived again on every page load.
    if (target.password === undefined || isUnguessable(target.password)) {
      delayClientUntil(this.waypost, reading)
    }

    const [early, stored] = await Promise.all([opening, reading])
    const { role, isComplete } = stored?.content ?? {}
    if (early === undefined || stored === undefined || !isComplete || !role || role === 'none') {
      return void early?.close()
    }

    // With logins we wait for the server, and meanwhile another tab may discard what we have read.
    let isOutdated = false
    const channel = openVaultChannel(stored.store, stored.content.id)
    channel?.addEventListener('message', () => {
      isOutdated = true
    })

    const isAllowed = await early.isAllowed.finally(() => channel?.close())
    if (!isAllowed || isOutdated || this.#givingUp.signal.aborted) {
      return void early.close()
    }

    this.#earlyStorage = early
    void early.ended.then((error) => this.resource.end(error))

    local.role = role
    local.load(stored.store, stored.content)
    this.#update()
  }

  async #read({ storage, storageOf, suite, identityId, network }: EarlyStorage) {
    const seed = await derivePasswordSeed(this.waypost, network, this.target)
    const id = await storage.get(await toShortcutKey(suite.hash, identityId, this.target, seed))

    const store: VaultStore = {
      identityId,
      network,
      storage,
      files: storageOf('attachments'),
      isPersistent: true,
      isEvicted: () => this.resource.error?.reason === 'storage-evicted',
      commit: storage.commit,
    }

    return id && { store, content: await readStoredContent(store, new TextDecoder().decode(id)) }
  }

  // ---- closing ----------------------------------------------------------------------------------

  async #close(error: WaypostError | undefined): Promise<void> {
    const { local, resource } = this
    const started = Promise.allSettled([this.whenStarted])

    // Only a replica can save these edits. It can start even while the client is closing.
    const needsReplica = local.hasEditsAtRisk && error === undefined && !resource.client?.isIdle
    if (this.vault === undefined && needsReplica) {
      await withDeadline(started, CLOSE_WAIT_MS, () => {})
    }

    this.#givingUp.abort(resource.closed.reason)
    if (this.vault === undefined) {
      await withDeadline(
        started,
        LOADING_WAIT_MS,
        () => void started.then(() => this.vault?.close()),
      )
    }

    await this.vault?.close()

    // If the device's storage hangs, `saved` stays `memory`.
    local.detach()
    const stored = local.vault.close().then(() => this.#earlyStorage?.close())
    await withDeadline(stored, this.vault ? LOADING_WAIT_MS : CLOSE_WAIT_MS, () => {})

    if (this.vault === undefined && local.hasUnsentEdits && local.vault.isStored) {
      void this.#sendInBackground()
    }

    // A Y.Doc that had diverged before it was passed to us has lost nothing here.
    const wasRefusedAsDiverged = this.vault === undefined && error?.code === 'discarded'
    if (local.hasEditsAtRisk && !wasRefusedAsDiverged) {
      this.#loss = this.#describeLoss(error)
    } else {
      getApplicationDocuments(this.waypost).delete(this)
    }
  }

  /** If the client closes or the code fails, the edits wait on the device for the next page. */
  async #sendInBackground(): Promise<void> {
    const waypost = this.waypost
    const client = getClientEarly(waypost, 'openDocument')

    try {
      await this.#followClient(waypost.signal)
      const { getOpenVaults } = await loadEngine()
      getOpenVaults(waypost).syncInBackground({ hasUnsentWork: true })
    } catch (error) {
      // We have no feature host to report to, because that is part of the code which may be
      // missing. A client that has closed ignores the report.
      if (client.isAttached) {
        client.parts.failures.reporter('documents: syncing in the background')(error)
      }
    }
  }

  #describeLoss(closedBy: WaypostError | undefined): WaypostError {
    const { vault } = this
    const isEvicted = this.local.vault.store?.isEvicted()
    const cause =
      vault && !isEvicted
        ? (vault.error ?? vault.connectionError)
        : (closedBy ?? this.#findLocalError())

    const reason = cause?.message ?? 'the edge did not confirm them in time'
    return new WaypostError('unsent-work', `a document was closed with unsaved edits: ${reason}`, {
      cause,
      hint: 'Its `doc` still has them. Before closing, wait for `sync()` or call `discardUnsent()`.',
    })
  }

  /** Returns the error for the edits that closing has lost, the first time that it is called. */
  takeLoss(): WaypostError | undefined {
    const isUnreported =
      this.#loss !== undefined && getApplicationDocuments(this.waypost).delete(this)
    return isUnreported ? this.#loss : undefined
  }

  /**
   * A temporary identity's storage lives in memory, so edits that were unsent when this document
   * last closed counted as lost. We have just loaded them again, so they can still be sent.
   */
  #forgetRecoveredLosses(): void {
    const { vault, hasUnsentEdits } = this.local

    if (hasUnsentEdits && !vault.store?.isPersistent) {
      for (const other of getApplicationDocuments(this.waypost)) {
        if (other.local.vault.id === vault.id) {
          other.takeLoss()
        }
      }
    }
  }
}
