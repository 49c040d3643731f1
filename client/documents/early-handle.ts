// The object that `openDocument()` returns before the client has started. It has two phases:
//
// 1. It shows the *early document*, which is the copy from this device's storage.
// 2. The client opens the same document, with the same Y.Doc. That is our *successor*, and from
//    then on we mirror its state and events, and pass the application's calls to it.
//
// If the client cannot open the document, our `state` becomes `closed` instead. That releases
// nothing: we keep the early document until the application calls `close()` or destroys the Y.Doc.

import type { Doc, Transaction } from 'yjs'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { OpenHandle } from '../core/index.ts'
import { SharedResource } from '../core/internals.ts'
import type { DocumentEvents, Role, SharedDocument } from './api.ts'
import { createDocumentApi, DOCUMENT_EVENTS, type DocumentSource } from './document-api.ts'
import type { EarlyDocument } from './early-document.ts'
import type { DocumentPresence } from './presence.ts'
import { lostEditError, reportUncaught } from './problems.ts'
import type { OpenedDocument, SyncEngine } from './sync-engine.ts'

function otherDocumentError(): WaypostError {
  return new WaypostError('identity-conflict', 'this name now belongs to another document', {
    reason: 'identity-replaced',
    hint: 'Open it again, and pass this `doc` to keep the content.',
  })
}

export class EarlyHandle implements DocumentSource {
  /** What the application gets. It reads the public members of this class. */
  readonly api: SharedDocument
  readonly id: string
  readonly doc: Doc
  readonly url: string
  readonly presence: DocumentPresence
  readonly #early: EarlyDocument
  /** Sets `api.state` and emits its events. Its `end()`, which `api.close()` calls, releases us. */
  readonly #stateAndEvents = new SharedResource<DocumentEvents>(
    'the document',
    DOCUMENT_EVENTS,
    () => this.#release(),
  )
  /** Gives `api` its `on`, `close` and `signal`. The signal aborts once the state is `closed`. */
  readonly #lifetime = new OpenHandle(this.#stateAndEvents)
  readonly #stopWatchingEarly: () => void
  #engine: SyncEngine | Promise<SyncEngine>
  #successor: SharedDocument | undefined
  /** True if the Y.Doc was edited after it had stopped being saved. */
  #hasLostEdit = false
  /** The `#statusFingerprint` at the last `status` event. */
  #reportedFingerprint: string

  constructor(
    early: EarlyDocument,
    url: string,
    openSuccessor: (closed: AbortSignal) => Promise<OpenedDocument>,
  ) {
    this.#early = early
    this.id = early.id
    this.doc = early.doc
    this.url = url
    this.presence = early.presence
    this.api = this.#lifetime.expose(createDocumentApi(this, this.#lifetime))

    this.#reportedFingerprint = this.#statusFingerprint
    this.#stopWatchingEarly = early.events.add('change', () => this.#mirrorEarlyDocument())
    this.#mirrorEarlyDocument()

    // Destroying the Y.Doc closes the document too.
    early.doc.once('destroy', () => void this.#stateAndEvents.end().catch(reportUncaught))

    this.#engine = openSuccessor(this.#lifetime.signal).then((opened) =>
      this.#switchToSuccessor(opened),
    )
    this.#engine.catch((error) => this.#handleOpenFailure(error))
  }

  /** Carries out the calls on `api`. In the first phase it is a promise, for which they wait. */
  get engine(): SyncEngine | Promise<SyncEngine> {
    return this.#engine
  }

  get role(): Role | undefined {
    return (this.#successor ?? this.#early).role
  }

  get saved(): 'memory' | 'device' | 'edge' {
    return this.#hasLostEdit ? 'memory' : (this.#successor ?? this.#early).saved
  }

  #mirrorEarlyDocument(): void {
    const { state, error } = this.#early
    const hasStoppedSaving = state === 'ended'
    this.#stateAndEvents.setState(hasStoppedSaving ? 'closed' : 'connecting', error)
    this.#reportStatus()

    if (hasStoppedSaving) {
      this.doc.on('update', this.#reportLostEdit)
    }
  }

  async #switchToSuccessor({ handle: successor, engine }: OpenedDocument): Promise<SyncEngine> {
    // We cannot use the successor if we have closed meanwhile, or if it has another Y.Doc than the
    // one that the application is editing.
    const isSameDoc = successor.doc === this.doc
    if (this.#lifetime.signal.aborted || !isSameDoc) {
      await successor.close()
      this.#lifetime.signal.throwIfAborted()

      // It has another Y.Doc. Either the early document ended before it could be taken over, or the
      // name now leads to a different document.
      throw this.#early.successorError ?? otherDocumentError()
    }

    this.#engine = engine
    this.#successor = successor
    this.#stopWatchingEarly()
    this.#mirrorSuccessor(successor)

    return engine
  }

  #mirrorSuccessor(successor: SharedDocument): void {
    successor.on('state', (state, error) => this.#stateAndEvents.setState(state, error))
    successor.on('status', () => this.#reportStatus())
    successor.on('members', (members) => this.#stateAndEvents.emit('members', members))

    this.#stateAndEvents.setState(successor.state, successor.error)
    this.#reportStatus()

    if (successor.members.list().length > 0) {
      this.#stateAndEvents.emit('members', successor.members.list())
    }
  }

  /** The early document normally goes on storing edits, until the application calls `close()`. */
  #handleOpenFailure(cause: unknown): void {
    const error =
      cause instanceof WaypostError
        ? cause
        : new WaypostError('closed', `the document could not be opened: ${cause}`, { cause })

    // The client may have taken over the Y.Doc before it failed. Nothing saves its edits then.
    if (this.#early.hasSuccessorShutDown && !this.#lifetime.signal.aborted) {
      this.doc.on('update', this.#reportLostEdit)
    }

    this.#stateAndEvents.setState('closed', error)
  }

  /** Listens to a Y.Doc that is no longer saved, and reports the first edit that will be lost. */
  readonly #reportLostEdit = (
    _update: unknown,
    _origin: unknown,
    _doc: unknown,
    { local }: Transaction,
  ) => {
    if (local && !this.#hasLostEdit) {
      this.#hasLostEdit = true
      this.#reportStatus()
      reportUncaught(lostEditError(this.#stateAndEvents.error))
    }
  }

  /** A string that changes whenever a `status` event is due. */
  get #statusFingerprint(): string {
    const { role, saved, error } = this.api
    return `${role} ${saved} ${error?.code}`
  }

  /** This goes on in the state `closed`, because edits may be saved until we are released. */
  #reportStatus(): void {
    const isReleased = this.#stateAndEvents.whenReleased !== undefined
    if (!isReleased && this.#statusFingerprint !== this.#reportedFingerprint) {
      this.#reportedFingerprint = this.#statusFingerprint
      this.#lifetime.listeners.emit('status', this.api)
    }
  }

  async #release(): Promise<void> {
    // The early document and the successor each have a handle on the client's document. Only the
    // last handle to close reports lost edits. That must be the successor's, so it closes second.
    const releasing = this.#early.release()
    const closing = this.#successor?.close()

    await Promise.all([releasing, closing]).finally(this.#stopWatchingEarly)
  }
}
