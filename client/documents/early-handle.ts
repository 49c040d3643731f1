// Implements `openDocument()` for a client that is still connecting. If this device has a stored
// copy, the application at once gets an `EarlyHandle`, which shows that copy (the *early document*,
// early-document.ts). When the client has started, this handle asks it to open the same document,
// and from then on mirrors the state and events of the handle that the client returns.

import type { Doc, Transaction } from 'yjs'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import { OpenHandle, type Waypost } from '../core/index.ts'
import { SharedResource } from '../core/internals.ts'
import type { DocumentEvents, DocumentOptions, SharedDocument } from './api.ts'
import { checkSettings, parseTarget } from './arguments.ts'
import {
  createDocumentApi,
  DOCUMENT_EVENTS,
  enginesByHandle,
  type HandleSource,
  type SyncEngine,
} from './document-api.ts'
import { formatUrl, parseId } from './document-url.ts'
import type { EarlyDocument } from './early-document.ts'
import { openEarlyDocument } from './early-documents.ts'
import { loadCalls, waitWithin } from './load.ts'
import type { DocumentPresence } from './presence.ts'
import { reportUncaught } from './problems.ts'

export async function openWhileConnecting(
  connecting: Promise<Waypost>,
  document: unknown,
  options: DocumentOptions,
): Promise<SharedDocument> {
  const target = parseTarget(document)
  const { password } = checkSettings(options, target.url)
  const { timeoutMs, signal, presence, ...settings } = options

  // A Y.Doc that the application supplies may already have content and observers, which an early
  // document cannot handle. Such a call waits for the client.
  const openStoredCopy = async (stepSignal: AbortSignal) => {
    const storedCopy = options.doc
      ? undefined
      : await openEarlyDocument(connecting, target, password)

    // If the call has been given up meanwhile, nobody else will release the copy.
    if (stepSignal.aborted) {
      await storedCopy?.release()
    }

    return storedCopy
  }
  const { result: early, remaining } = await waitWithin('openDocument', options, openStoredCopy)

  const waitForClient = () => Promise.all([connecting, loadCalls()])
  if (early !== undefined) {
    const url = formatUrl({ id: parseId(early.id), room: target.room })
    const { api } = new EarlyHandle(early, url, async (closed) => {
      await sleep(0) // The application shows the stored content first.
      const [waypost, calls] = await waitForClient()
      closed.throwIfAborted()

      return calls.openDocument(waypost, document, { ...settings, signal: closed })
    })

    if (presence !== undefined) {
      early.presence.update(presence)
    }

    return api
  }

  // This device has nothing to show, so we wait for the client, within the time that is left.
  const started = await waitWithin('openDocument', remaining, waitForClient)
  const [waypost, calls] = started.result
  return calls.openDocument(waypost, document, started.remaining)
}

function otherDocumentError(): WaypostError {
  return new WaypostError('identity-conflict', 'this name now belongs to another document', {
    reason: 'identity-replaced',
    hint: 'Open it again, and pass this `doc` to keep the content.',
  })
}

class EarlyHandle implements HandleSource {
  readonly api: SharedDocument
  readonly id: string
  readonly doc: Doc
  readonly url: string
  readonly presence: DocumentPresence
  engine: HandleSource['engine']
  readonly #early: EarlyDocument
  /** Holds the state and the listeners of this handle. */
  readonly #shared = new SharedResource<DocumentEvents>('the document', DOCUMENT_EVENTS, () =>
    this.#release(),
  )
  readonly #handle = new OpenHandle(this.#shared)
  readonly #stopWatchingEarly: () => void
  /** The handle that the client has opened on the same document, once it has. */
  #clientHandle: SharedDocument | undefined
  /** True if the Y.Doc was edited after it had stopped being saved. */
  #hasLateEdit = false
  /** The `#statusFingerprint` at the last `status` event. */
  #reportedFingerprint: string

  constructor(
    early: EarlyDocument,
    url: string,
    open: (closed: AbortSignal) => Promise<SharedDocument>,
  ) {
    this.#early = early
    this.id = early.id
    this.doc = early.doc
    this.url = url
    this.presence = early.presence
    this.api = this.#handle.expose(createDocumentApi(this, this.#handle))

    this.#reportedFingerprint = this.#statusFingerprint
    this.#stopWatchingEarly = early.events.add('change', () => this.#showEarlyState())
    this.#showEarlyState()
    early.doc.once('destroy', () => this.#end())

    const attaching = open(this.#handle.signal).then((document) =>
      this.#followClientHandle(document),
    )
    attaching.catch((error) => this.#fail(error))
    this.engine = attaching
  }

  get role(): SharedDocument['role'] {
    return (this.#clientHandle ?? this.#early).role
  }

  get saved(): SharedDocument['saved'] {
    return this.#hasLateEdit ? 'memory' : (this.#clientHandle ?? this.#early).saved
  }

  async #followClientHandle(document: SharedDocument): Promise<SyncEngine> {
    // Normally the client has adopted our Y.Doc. It has another one if the early document ended
    // first, or if the name now leads to a different document. This handle then fails.
    const isSameDoc = document.doc === this.#early.doc
    if (this.#handle.signal.aborted || !isSameDoc) {
      await document.close()
      this.#handle.signal.throwIfAborted()
      throw this.#early.closedError ?? otherDocumentError()
    }

    const engine = enginesByHandle.get(document) as SyncEngine
    this.engine = engine
    this.#clientHandle = document
    this.#stopWatchingEarly()
    document.on('state', (state, error) => this.#shared.setState(state, error))
    document.on('status', () => this.#reportStatus())
    document.on('members', (members) => this.#shared.emit('members', members))

    this.#shared.setState(document.state, document.error)
    this.#reportStatus()

    if (document.members.list().length > 0) {
      this.#shared.emit('members', document.members.list())
    }

    return engine
  }

  #showEarlyState(): void {
    const { state, error, doc } = this.#early
    this.#shared.setState(state === 'ended' ? 'closed' : 'connecting', error)
    this.#reportStatus()

    if (state === 'ended') {
      doc.on('update', this.#reportLateEdit)
    }
  }

  /**
   * Called if the client cannot open the document. Unless the early document has ended, it still
   * stores edits until the application calls `close()`.
   */
  #fail(cause: unknown): void {
    const error =
      cause instanceof WaypostError
        ? cause
        : new WaypostError('closed', `the document could not be opened: ${cause}`, { cause })

    // The client may have taken over the Y.Doc before it failed. Nothing saves its edits then.
    if (this.#early.isAbandoned && !this.#handle.signal.aborted) {
      this.#early.doc.on('update', this.#reportLateEdit)
    }

    this.#shared.setState('closed', error)
  }

  /** Listens to a Y.Doc that is no longer saved, and reports the first edit that will be lost. */
  readonly #reportLateEdit = (
    _update: unknown,
    _origin: unknown,
    _doc: unknown,
    { local }: Transaction,
  ) => {
    if (local && !this.#hasLateEdit) {
      this.#hasLateEdit = true
      reportUncaught(this.#shared.closedError())
    }
  }

  /** A string that changes whenever a `status` event is due. */
  get #statusFingerprint(): string {
    const { role, saved, error } = this.api
    return `${role} ${saved} ${error?.code}`
  }

  #reportStatus(): void {
    if (this.#statusFingerprint !== this.#reportedFingerprint) {
      this.#reportedFingerprint = this.#statusFingerprint
      this.#shared.emit('status', this.api)
    }
  }

  #end(): void {
    this.#shared.end().catch(reportUncaught)
  }

  async #release(): Promise<void> {
    // Both of these keep the document open, and only the last to close it is told of lost edits.
    // That must be `#clientHandle`, so the order matters.
    await Promise.all([this.#early.release(), this.#clientHandle?.close()]).finally(
      this.#stopWatchingEarly,
    )
  }
}
