// Opens a document for a client that is still connecting. The application's handle shows the stored
// copy at first, and forwards to an ordinary handle as soon as the client has opened one.

import type { Transaction } from 'yjs'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { type CallOptions, OpenHandle, type Waypost, within } from '../core/index.ts'
import { Shared } from '../core/internals.ts'
import type { DocumentEvents, DocumentOptions, SharedDocument } from './api.ts'
import { checkSettings, targetOf } from './arguments.ts'
import type { DocumentApi } from './document-handle.ts'
import { formatUrl } from './document-url.ts'
import { loadCalls, waitWithin } from './load.ts'
import { reportUncaught } from './problems.ts'
import { openStoredCopy } from './stored-copies.ts'
import type { StoredCopy } from './stored-copy.ts'

export async function openWhileConnecting(
  connecting: Promise<Waypost>,
  document: unknown,
  options: DocumentOptions,
): Promise<SharedDocument> {
  const target = targetOf(document)
  const { password } = checkSettings(options, target.url)
  const { timeoutMs, signal, ...settings } = options

  // The application's own Y.Doc may have content and observers, which only a replica can handle.
  const { result: copy, rest } = await waitWithin('openDocument', options, async (ended) => {
    const found = options.doc
      ? undefined
      : await openStoredCopy(connecting, { ...target, password })

    if (ended.aborted) {
      await found?.release()
    }

    return found
  })

  const start = () => Promise.all([connecting, loadCalls()])
  if (copy !== undefined) {
    const url = formatUrl({ id: fromBase64url(copy.id) ?? NO_BYTES, room: target.room })
    return new EarlyHandle(copy, url, async (closed) => {
      await sleep(0) // The application shows the copy first.
      const [waypost, calls] = await start()
      closed.throwIfAborted()

      return calls.openDocument(waypost, document, { ...settings, signal: closed })
    }).api
  }

  const started = await waitWithin('openDocument', rest, start)
  const [waypost, calls] = started.result
  return calls.openDocument(waypost, document, started.rest)
}

function otherDocumentError(): WaypostError {
  return new WaypostError('identity-conflict', 'this name now belongs to another document', {
    reason: 'identity-replaced',
    hint: 'Open it again, and pass this `doc` to keep the content.',
  })
}

class EarlyHandle {
  readonly api: SharedDocument
  readonly #copy: StoredCopy
  readonly #shared = new Shared<DocumentEvents>('the document', ['status', 'members'], () =>
    this.#release(),
  )
  readonly #handle = new OpenHandle(this.#shared)
  readonly #attaching: Promise<SharedDocument>
  readonly #stopWatchingCopy: () => void
  #attached: SharedDocument | undefined
  #hasLateEdit = false
  #reportedStatus: string

  constructor(
    copy: StoredCopy,
    url: string,
    open: (closed: AbortSignal) => Promise<SharedDocument>,
  ) {
    this.#copy = copy
    this.api = this.#handle.expose(this.#createApi(url))
    this.#reportedStatus = this.#status
    this.#stopWatchingCopy = copy.events.add('change', () => this.#showCopy())
    this.#showCopy()
    copy.doc.once('destroy', () => this.#end())

    this.#attaching = open(this.#handle.signal).then((document) => this.#attach(document))
    this.#attaching.catch((error) => this.#fail(error))
  }

  #createApi(url: string): DocumentApi {
    const { id, doc, awareness } = this.#copy
    const self = this
    return {
      id,
      doc,
      awareness,
      url,
      get role() {
        return (self.#attached ?? self.#copy).role
      },
      get synced() {
        return self.#attached?.synced ?? false
      },
      get saved() {
        return self.#hasLateEdit ? 'memory' : (self.#attached ?? self.#copy).saved
      },
      members: {
        list: () => this.#attached?.members.list() ?? [],
        add: (who, role, options) =>
          this.#forward('add', options, ({ members }) => members.add(who, role, options)),
        invite: (role, options) =>
          this.#forward('invite', options, ({ members }) => members.invite(role, options)),
        remove: (who, options) =>
          this.#forward('remove', options, ({ members }) => members.remove(who, options)),
      },
      sync: (options) => this.#forward('sync', options, (document) => document.sync(options)),
      attach: (file, options) =>
        this.#forward('attach', options, (document) => document.attach(file, options)),
      detach: (attachment, options) =>
        this.#forward('detach', options, (document) => document.detach(attachment, options)),
      delete: (options) => this.#forward('delete', options, (document) => document.delete(options)),
      versionAt: (date, options) =>
        this.#forward('versionAt', options, (document) => document.versionAt(date, options)),
      restore: (version, options) =>
        this.#forward('restore', options, (document) => document.restore(version, options)),
      discardUnsent: () =>
        this.#forward('discardUnsent', {}, (document) => document.discardUnsent()),
    }
  }

  async #forward<Result>(
    what: string,
    { timeoutMs, signal }: CallOptions = {},
    call: (document: SharedDocument) => Promise<Result>,
  ): Promise<Result> {
    const limits = { timeoutMs, signal, closed: this.#handle.signal }
    return call(this.#attached ?? (await within(what, limits, () => this.#attaching)))
  }

  async #attach(document: SharedDocument): Promise<SharedDocument> {
    if (this.#handle.signal.aborted || document.doc !== this.#copy.doc) {
      await document.close()
      this.#handle.signal.throwIfAborted()
      throw this.#copy.closedError ?? otherDocumentError()
    }

    this.#attached = document
    this.#stopWatchingCopy()
    document.on('state', (state, error) => this.#shared.setState(state, error))
    document.on('status', () => this.#reportStatus())
    document.on('members', (members) => this.#shared.emit('members', members))

    this.#shared.setState(document.state, document.error)
    this.#reportStatus()

    if (document.members.list().length > 0) {
      this.#shared.emit('members', document.members.list())
    }

    return document
  }

  #showCopy(): void {
    const { state, error, doc } = this.#copy
    this.#shared.setState(state === 'ended' ? 'closed' : 'connecting', error)
    this.#reportStatus()

    if (state === 'ended') {
      doc.on('update', this.#reportLateEdit)
    }
  }

  /** Edits are still stored until the application calls `close()`, unless the copy has ended. */
  #fail(cause: unknown): void {
    const error =
      cause instanceof WaypostError
        ? cause
        : new WaypostError('closed', `the document could not be opened: ${cause}`, { cause })

    if (this.#copy.isAbandoned && !this.#handle.signal.aborted) {
      this.#copy.doc.on('update', this.#reportLateEdit)
    }

    this.#shared.setState('closed', error)
  }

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

  get #status(): string {
    const { role, synced, saved, error } = this.api
    return `${role} ${synced} ${saved} ${error?.code}`
  }

  #reportStatus(): void {
    if (this.#status !== this.#reportedStatus) {
      this.#reportedStatus = this.#status
      this.#shared.emit('status', this.api)
    }
  }

  #end(): void {
    this.#shared.end().catch(reportUncaught)
  }

  async #release(): Promise<void> {
    // The copy goes first, because only a document's last handle reports lost edits.
    await Promise.all([this.#copy.release(), this.#attached?.close()]).finally(
      this.#stopWatchingCopy,
    )
  }
}
