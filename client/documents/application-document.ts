// A document as the application has it, from the first `openDocument()` until its last handle has
// closed. It has its Y.Doc at once, and fills it in up to three steps:
//
// 1. While the client is starting, a *preview* shows this device's copy (preview.ts).
// 2. Once the client is ready, we find the document's keys, and start its *engine*, which loads,
//    stores and syncs the Y.Doc (start-syncing.ts). Temporary failures are retried.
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

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { orAborted, withDeadline } from '../../protocol/core/base/promises.ts'
import { Listeners, type ReadyWaypost, type Resource, type Waypost } from '../core/index.ts'
import { delayClose, getOpenHandle, keepTrying } from '../core/internals.ts'
import type { PrivateDocumentEvents, Role } from './api.ts'
import type { DocumentSettings, DocumentTarget } from './arguments.ts'
import { diverged } from './divergence.ts'
import { formatUrl, parseId } from './document-url.ts'
import { loadCalls } from './load.ts'
import { DocumentPresence } from './presence.ts'
import { Preview } from './preview.ts'
import {
  isVoluntarySignOut,
  lostEditError,
  problemError,
  reportUncaught,
  unsavedEditsError,
} from './problems.ts'
import type { SyncEngine } from './sync-engine.ts'
import { hasContent } from './updates.ts'

/** How long closing waits for the engine, if nothing else can save the edits. */
const CLOSE_WAIT_MS = 10_000
/** How long it then waits for an engine that is loading. That is slower only if storage hangs. */
const LOADING_WAIT_MS = 1_000

/** The document that most recently used each Y.Doc, which the application may reuse. */
const documentsByDoc = new WeakMap<Y.Doc, ApplicationDocument>()

export class ApplicationDocument {
  readonly doc: Y.Doc
  readonly presence = new DocumentPresence()
  /** `status` also fires after the first stage of closing, unlike the resource's events. */
  readonly events = new Listeners<{ status(): void }>('document', ['status'])
  /** Resolves when the engine has started and we are admitted. Rejects if we end before that. */
  readonly whenAdmitted: Promise<SyncEngine>
  readonly #waypost: Waypost
  readonly #target: DocumentTarget
  readonly #settings: DocumentSettings
  readonly #resource: Resource<PrivateDocumentEvents>
  /** Ends the three steps. That may be later than the resource's end, for the sake of edits. */
  readonly #givingUp = new AbortController()
  readonly #starting: Promise<void>
  #preview: Preview | undefined
  #engine: SyncEngine | undefined
  #isAdmitted = false
  /** The edits that were made before the engine started, unless the preview has committed them. */
  #earlyEdits: Uint8Array[] = []
  #hasUnstoredEdits = false
  /** Why the latest attempt to start the client or the engine has failed. */
  #failure: WaypostError | undefined
  /** Set if we have ended before the engine had started, and have lost edits. */
  #earlyLoss: WaypostError | undefined
  #isRoomOffline = false
  #reportedStatus = ''

  constructor(
    waypost: Waypost,
    target: DocumentTarget,
    settings: DocumentSettings,
    resource: Resource<PrivateDocumentEvents>,
    predecessor: Promise<unknown> | undefined,
  ) {
    this.doc = settings.options.doc ?? new Y.Doc()
    this.#waypost = waypost
    this.#target = target
    this.#settings = settings
    this.#resource = resource
    this.#hasUnstoredEdits = hasContent(this.doc)
    this.#reportedStatus = this.#statusFingerprint

    documentsByDoc.set(this.doc, this)
    this.doc.on('beforeObserverCalls', this.#listenIfEdit)
    this.doc.once('destroy', () => void resource.end().then(() => this.reportEarlyLoss()))
    resource.onEnd = (error) => this.#close(error)
    resource.timeoutError = () => resource.error ?? this.#engine?.document.delayError

    this.#starting = this.#start(predecessor)
    this.whenAdmitted = this.#starting.then(() => this.#waitForAdmission())
    this.whenAdmitted.catch((error) => resource.end(error))
  }

  // ---- what the handles show --------------------------------------------------------------------

  /** Undefined until we are admitted. */
  get engine(): SyncEngine | undefined {
    return this.#isAdmitted ? this.#engine : undefined
  }

  get id(): string | undefined {
    return (this.#engine?.document ?? this.#preview)?.id
  }

  get url(): string | undefined {
    const { id } = this
    return id && formatUrl({ id: parseId(id) })
  }

  /** An editor that follows the role must stop once a failure has ended all saving. */
  get role(): Role | undefined {
    const hasFailed = this.#resource.closed.aborted && this.#resource.error !== undefined
    return hasFailed ? undefined : (this.#engine?.document ?? this.#preview)?.role
  }

  get saved(): 'memory' | 'device' | 'edge' {
    if (this.#engine !== undefined) {
      return this.#engine.document.ownWorkSaved
    }

    const isLost = diverged.has(this.doc) || this.#resource.error?.reason === 'storage-evicted'
    return this.#hasUnstoredEdits || isLost ? 'memory' : (this.#preview?.saved ?? 'edge')
  }

  /**
   * True if an editor may be attached, whose edits must still be saved after syncing has stopped.
   */
  get isInUse(): boolean {
    return this.#resource.isReady || this.saved !== 'edge'
  }

  /** A room's document is online only while its room is. */
  setRoomOffline(isOffline: boolean): void {
    this.#isRoomOffline = isOffline
    this.#update()
  }

  /** Passes the state on to the handles. Call it whenever anything may have changed. */
  readonly #update = (): void => {
    const resource = this.#resource
    const document = this.engine?.document

    // Once the device's copy is erased or discarded, no more edits can be saved. So we skip to the
    // second stage of closing, as we do if the application has never used the document.
    if (document?.hasStoppedSyncing || document?.isErased || document?.problem === 'discarded') {
      const maySaveEdits = this.isInUse && !document.isErased && document.problem !== 'discarded'
      if (maySaveEdits) {
        resource.setState('closed', document.error)
      } else {
        void resource.end(document.error)
      }
    } else if (resource.isReady || this.#preview !== undefined || document?.hasContent) {
      const isOnline = document?.synced && !this.#isRoomOffline
      resource.setState(
        isOnline ? 'online' : 'offline',
        document?.error ?? this.#previewError,
        true,
      )
    } else {
      resource.setState('loading', this.#findLoadingError())
    }

    if (this.#statusFingerprint !== this.#reportedStatus) {
      this.#reportedStatus = this.#statusFingerprint
      this.events.emit('status')
    }
  }

  get #statusFingerprint(): string {
    const { error } = this.#resource
    return `${this.role} ${this.saved} ${error?.code} ${error?.attachmentId}`
  }

  get #previewError(): WaypostError | undefined {
    const { failure, role } = this.#preview ?? {}
    if (failure !== undefined) {
      return this.#unlessRepeated(problemError('storage-failed', failure))
    }

    const hasReaderEdited = role === 'read' && this.#hasUnstoredEdits
    return hasReaderEdited ? this.#unlessRepeated(problemError('read-only')) : undefined
  }

  #findLoadingError(): WaypostError | undefined {
    const document = this.#engine?.document
    return this.#unlessRepeated(document ? (document.error ?? document.outageError) : this.#failure)
  }

  /** Keeps the current error if the new one says the same, so that retries cause no events. */
  #unlessRepeated(error: WaypostError | undefined): WaypostError | undefined {
    const current = this.#resource.error
    return error?.message === current?.message ? current : error
  }

  // ---- starting ---------------------------------------------------------------------------------

  async #start(predecessor: Promise<unknown> | undefined): Promise<void> {
    const { signal } = this.#givingUp
    const clientReady = this.#followClient()
    clientReady.catch(() => {}) // It is awaited below, unless we have ended by then.

    if (predecessor !== undefined) {
      await predecessor
    }

    // The engine merges a Y.Doc that the application has supplied, so it must hold nothing else.
    if (this.#settings.options.doc === undefined) {
      await this.#showPreview()
    }

    const waypost = await clientReady
    if (this.#preview !== undefined && this.#preview.identityId !== waypost.id) {
      throw new WaypostError('identity-conflict', 'the document was opened for another identity', {
        reason: 'identity-replaced',
        hint: 'Another user has logged in, or this one has a new identity. Open the document again.',
      })
    }

    const findDocument = async () => {
      const code = await loadCalls()
      return { code, found: await code.findDocument(waypost, this.#target) }
    }

    const retrying = keepTrying(findDocument, signal, (error) => this.#showFailure(error))
    const { code, found } = await orAborted(retrying, signal)
    await this.#endPreview(toBase64url(found.access.id))
    signal.throwIfAborted()

    this.#engine = await code.startSyncing(waypost, found, this.#settings, {
      doc: this.doc,
      presence: this.presence,
      takeEdits: () => this.#takeEarlyEdits(),
    })

    void this.#preview?.close()
    this.#preview = undefined
    this.#earlyEdits = []
    this.#engine.document.on('status', this.#update)
    this.#engine.document.on('members', (members) => this.#resource.emit('members', members))
  }

  /** Resolves when the client is ready. Until then, we fail and close when it does. */
  #followClient(): Promise<ReadyWaypost> {
    const { signal } = this.#givingUp
    const { promise, resolve, reject } = Promise.withResolvers<ReadyWaypost>()

    getOpenHandle(this.#waypost, 'openDocument').follow(signal, ({ state, error, isReady }) => {
      if (state === 'closed') {
        void this.#resource.end(error)
        reject(this.#waypost.signal.reason)
      } else if (isReady) {
        resolve(this.#waypost as ReadyWaypost)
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

  async #showPreview(): Promise<void> {
    const preview = await Preview.open(this.#waypost, this.#target)
    if (preview === undefined || this.#givingUp.signal.aborted) {
      return preview?.close()
    }

    this.#preview = preview
    const editsSoFar = this.#earlyEdits
    this.#hasUnstoredEdits = !editsSoFar.every((update) => preview.store(update))

    preview.show(this.doc, {
      onChange: this.#update,
      onEnd: (error) => void this.#resource.end(error),
    })
    this.#update()
  }

  /** Throws if the preview has shown another document than the one that the client has found. */
  async #endPreview(id: string): Promise<void> {
    const preview = this.#preview
    if (preview === undefined) {
      return
    }

    if (preview.id !== id) {
      throw new WaypostError('identity-conflict', 'this name now belongs to another document', {
        reason: 'identity-replaced',
        hint: 'Open it again, and pass this `doc` to keep the content.',
      })
    }

    const acceptedCount = this.#hasUnstoredEdits ? 0 : this.#earlyEdits.length
    await preview.stopStoring()

    if (preview.saved !== 'memory') {
      this.#earlyEdits.splice(0, acceptedCount)
    }
  }

  async #waitForAdmission(): Promise<SyncEngine> {
    const engine = this.#engine as SyncEngine
    this.#update()
    await engine.admit(this.#resource.closed)

    this.#isAdmitted = true
    this.#update()
    this.#resource.emit('members', engine.document.members.list())

    return engine
  }

  // ---- edits before the engine has started ------------------------------------------------------

  /** Listening to the preview's transaction would make Yjs encode the whole document for us. */
  readonly #listenIfEdit = ({ origin }: Y.Transaction): void => {
    const preview = this.#preview

    // After the stored content, Yjs may clean up formatting, which looks like an edit.
    const isFromPreview = preview?.isShowing && (origin === preview || preview.role === 'read')
    this.doc[isFromPreview ? 'off' : 'on']('update', this.#recordEdit)
  }

  readonly #recordEdit = (update: Uint8Array): void => {
    this.#earlyEdits.push(update)
    this.#hasUnstoredEdits = !this.#preview?.store(update) || this.#hasUnstoredEdits
    this.#update()
  }

  /** Returns what storage may lack of the Y.Doc. The engine listens for edits from now on. */
  #takeEarlyEdits(): Uint8Array[] {
    const { doc } = this
    this.#stopRecordingEdits()

    if (this.#preview === undefined) {
      return hasContent(doc) ? [Y.encodeStateAsUpdate(doc)] : []
    }

    return this.#earlyEdits
  }

  #stopRecordingEdits(): void {
    this.doc.off('beforeObserverCalls', this.#listenIfEdit)
    this.doc.off('update', this.#recordEdit)
  }

  // ---- closing ----------------------------------------------------------------------------------

  async #close(error: WaypostError | undefined): Promise<void> {
    if (this.#engine === undefined) {
      return this.#closeWhileStarting(error)
    }

    this.#givingUp.abort(this.#resource.closed.reason)
    await this.#engine.document.close(() => this.#reportNextEdit())
  }

  async #closeWhileStarting(error: WaypostError | undefined): Promise<void> {
    const started = Promise.allSettled([this.#starting])

    // Only an engine can save these edits. It can start even while the client is closing.
    if (this.#hasUnstoredEdits && error === undefined && !this.#resource.client?.isIdle) {
      await withDeadline(started, CLOSE_WAIT_MS, () => {})
    }

    this.#givingUp.abort(this.#resource.closed.reason)
    await withDeadline(started, LOADING_WAIT_MS, () => {
      void started.then(() => this.#engine?.document.close())
    })

    const loss = await (this.#engine ? this.#closeNewEngine(this.#engine) : this.#closePreview())
    if (loss === undefined || error?.code === 'discarded' || isVoluntarySignOut(error)) {
      return
    }

    // We reject the application's own call of `close()`, if there is one.
    if (error !== undefined) {
      reportUncaught(loss)
    } else if (this.#waypost.signal.aborted) {
      delayClose(this.#waypost, Promise.reject(loss))
    } else {
      this.#earlyLoss = loss
    }
  }

  /** Resolves to the error for lost edits, which the client may be too far closed to report. */
  async #closeNewEngine({ document, registry }: SyncEngine): Promise<WaypostError | undefined> {
    await document.close(() => this.#reportNextEdit())
    return registry.unsavedEdits.take(document.id)
  }

  /** Resolves to the error for the edits that no preview has stored. */
  async #closePreview(): Promise<WaypostError | undefined> {
    await this.#preview?.close()
    this.#stopRecordingEdits()
    this.#reportNextEdit()
    this.doc.once('update', () => {
      this.#hasUnstoredEdits = true
    })

    const hasLostEdits = this.#earlyEdits.length > 0 && this.saved === 'memory'
    return hasLostEdits ? unsavedEditsError(this.#resource.error ?? this.#failure) : undefined
  }

  /** Returns the error for the edits that closing has lost, the first time that it is called. */
  takeLoss(): WaypostError | undefined {
    const earlyLoss = this.#earlyLoss
    this.#earlyLoss = undefined

    const engine = this.#engine
    return earlyLoss ?? engine?.registry.unsavedEdits.take(engine.document.id)
  }

  /**
   * Call this after a closing that cannot reject. A running engine leaves its loss for
   * `waypost.close()` to report.
   */
  reportEarlyLoss(): void {
    if (this.#earlyLoss !== undefined) {
      reportUncaught(this.takeLoss())
    }
  }

  /** Reports the first edit that the user makes after we have stopped saving the Y.Doc. */
  #reportNextEdit(): void {
    const { doc } = this

    // The application may go on using a Y.Doc of its own.
    if (this.#settings.options.doc !== undefined) {
      return
    }

    const onUpdate = (
      _update: unknown,
      _origin: unknown,
      _doc: unknown,
      { local }: Y.Transaction,
    ) => {
      if (local) {
        doc.off('update', onUpdate)

        // The edit is not lost if the application has reopened the document with this Y.Doc.
        if (documentsByDoc.get(doc) === this) {
          reportUncaught(lostEditError(this.#resource.error))
        }
      }
    }

    doc.on('update', onUpdate)
  }
}
