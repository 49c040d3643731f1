// An open document. Connects its Y.Doc to the replica on this device, to other tabs, and to the log at the edge.
//
// Updates from live frames and other tabs are pending too. Later edits may depend on them, and their author may never append them.

import type { Awareness } from 'y-protocols/awareness'
import * as Y from 'yjs'
import type { DocumentKeys } from '../../protocol/documents/crypto/document-keys.ts'
import { splitEdit } from '../../protocol/documents/edit-parts.ts'
import { type DocumentFrame, documentFrame, entryTag, splitEntries } from '../../protocol/documents/frames.ts'
import {
  ADOPT_DELAY_MS,
  APPEND_DELAY_MS,
  EDIT_BYTES_MAX,
  ENTRY_BYTES_MAX,
  LIVE_BYTES_MAX,
  LOG_BATCH_BYTES,
} from '../../protocol/documents/limits.ts'
import { Listeners } from '../core/api/listeners.ts'
import type { EdgeAccess } from '../core/edge/edge-access.ts'
import type { FeatureHost } from '../core/features/feature-host.ts'
import { type Alarm, nowMs, setAlarm } from '../core/machine-runner.ts'
import type { SharedDocument } from './api.ts'
import { LiveFrames } from './live-frames.ts'
import { LogSocket } from './log-socket.ts'
import { applyUpdates, type Replica } from './replica.ts'

const FROM_EDGE = Symbol('edge')
const FROM_TAB = Symbol('tab')
/** A new tab posts this. Other tabs answer with their content, which may not be stored yet. */
const HELLO = 'hello'

const openByHost = new WeakMap<FeatureHost, Set<SharedDocument>>()

/** Returns the documents that close with this client. */
function openDocumentsOf(host: FeatureHost): Set<SharedDocument> {
  const open = openByHost.get(host) ?? new Set()
  if (!openByHost.has(host)) host.onClose(() => Promise.all([...open].map((each) => each.close())))
  openByHost.set(host, open)
  return open
}

export class SyncedDocument implements SharedDocument {
  readonly doc: Y.Doc
  readonly awareness: Awareness
  readonly #host: FeatureHost
  readonly #keys: DocumentKeys
  readonly #replica: Replica
  readonly #live: LiveFrames
  readonly #socket: LogSocket
  readonly #tabs: BroadcastChannel | undefined
  readonly #listeners = new Listeners<{ status(document: SharedDocument): void }>('document', ['status'])
  readonly #adoptDelayMs = ADOPT_DELAY_MS * (1 + Math.random())
  #tasks = Promise.resolve()
  #alarm: Alarm | undefined
  /** True after the present socket has read the whole log. */
  #isCurrent = false
  #problem: SharedDocument['problem']
  /** The rest of a large edit. */
  #unsentParts: Uint8Array[] = []
  #reported = ''
  #closing: Promise<void> | undefined
  /** True after an edit that followed `close()`. Such edits are saved nowhere. */
  #hasLateEdit = false

  constructor(host: FeatureHost, keys: DocumentKeys, replica: Replica, doc: Y.Doc) {
    this.doc = doc
    this.#host = host
    this.#keys = keys
    this.#replica = replica
    this.#live = new LiveFrames(doc, (kind, content) => {
      if (content.length > LIVE_BYTES_MAX) return
      this.#enqueue(async () => this.#socket.send(documentFrame('live', 0, await keys.seal(kind, content))))
    })
    this.awareness = this.#live.awareness
    // A document has one log, so it stays at the first edge when rooms fail over.
    this.#socket = new LogSocket(host.edges.named[0] as EdgeAccess, keys, {
      opened: () => this.#enqueue(() => this.#opened()),
      received: (frame) => this.#enqueue(() => this.#receive(frame)),
      lost: (isFinal) => this.#enqueue(() => this.#lost(isFinal)),
    })
    if (host.isKept) {
      this.#tabs = new BroadcastChannel(`waypost/documents/${host.self.id}/${keys.id}`)
      this.#tabs.onmessage = ({ data }) => this.#enqueue(() => this.#receiveFromTab(data))
      this.#tabs.postMessage(HELLO)
      if (replica.pending.size > 0) this.#sendToTabs(Y.encodeStateAsUpdate(doc))
    }
    replica.onCommit = () => this.#report()
    doc.on('update', this.#updated)
    doc.once('destroy', () => void this.close())
    openDocumentsOf(host).add(this)
  }

  get saved(): SharedDocument['saved'] {
    if (this.#hasLateEdit) return 'memory'
    if (this.#replica.pending.size === 0) return 'edge'
    return this.#host.isKept && this.#replica.isStored ? 'device' : 'memory'
  }

  get problem(): SharedDocument['problem'] {
    return this.#replica.hasFailed ? 'storage-failed' : this.#problem
  }

  readonly on: SharedDocument['on'] = (event, listener) => this.#listeners.add(event, listener)

  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #close(): Promise<void> {
    this.#enqueue(() => this.#append())
    await this.#tasks
    this.doc.off('update', this.#updated)
    this.doc.once('update', () => {
      this.#hasLateEdit = true
    })
    this.#alarm?.cancel()
    this.#socket.close()
    this.#tabs?.close()
    this.#live.disconnected()
    this.awareness.destroy()
    await this.#replica.commit()
    openDocumentsOf(this.#host).delete(this)
  }

  /** Cryptography is asynchronous, so tasks wait for each other to keep frames in order. */
  #enqueue(task: () => void | Promise<void>): void {
    if (this.#closing !== undefined) return
    this.#tasks = this.#tasks
      .then(task)
      .catch((error) => this.#failed(error))
      .then(() => this.#report())
  }

  /** An observer of the application threw, or a peer's content was invalid. Neither may end a Node process. */
  #failed(error: unknown): void {
    if (typeof reportError === 'function') reportError(error)
    else this.#host.dropped('malformed')
  }

  #report(): void {
    const status = `${this.saved} ${this.problem}`
    if (status === this.#reported) return
    this.#reported = status
    this.#listeners.emit('status', this)
  }

  readonly #updated = (update: Uint8Array, origin: unknown): void => {
    const isOwn = origin !== FROM_EDGE && origin !== FROM_TAB
    this.#replica.add(update, isOwn ? 0 : nowMs() + this.#adoptDelayMs)
    if (isOwn) this.#live.edited(update)
    if (origin !== FROM_TAB) this.#sendToTabs(update)
    this.#appendLater()
    this.#report()
  }

  #sendToTabs(update: Uint8Array): void {
    this.#enqueue(async () => this.#tabs?.postMessage(await this.#keys.seal('edit', update)))
  }

  async #receiveFromTab(message: Uint8Array | typeof HELLO): Promise<void> {
    if (message === HELLO) return this.#sendToTabs(Y.encodeStateAsUpdate(this.doc))
    const update = await this.#keys.open('edit', message)
    if (update !== undefined) applyUpdates(this.doc, [update], FROM_TAB)
  }

  #opened(): void {
    this.#problem = undefined
    this.#unsentParts = []
    for (const pending of this.#replica.pending.values()) pending.isSent = false
    this.#socket.send(this.#replica.cursor)
  }

  #lost(isFinal: boolean): void {
    this.#isCurrent = false
    if (isFinal) this.#problem = 'refused'
    this.#live.disconnected()
  }

  async #receive(frame: DocumentFrame): Promise<void> {
    switch (frame.kind) {
      case 'joined':
        return this.#live.joined(frame.number)
      case 'left':
        return this.#live.left(frame.number)
      case 'live':
        return this.#receiveLive(frame)
      case 'page':
      case 'lastPage':
        return this.#receivePage(frame)
      case 'reset':
        if (this.#replica.seq === 0) return
        await this.#replica.reset()
        return this.#socket.send(this.#replica.cursor)
      case 'full':
        this.#problem = 'over-quota'
        return
      case 'readOnly':
        this.#problem = 'read-only'
        return
      default:
        return this.#host.dropped('unexpected')
    }
  }

  async #receiveLive({ number: address, payload }: DocumentFrame): Promise<void> {
    const edit = await this.#keys.open('edit', payload)
    if (edit !== undefined) return applyUpdates(this.doc, [edit], FROM_EDGE)
    const state = await this.#keys.open('awareness', payload)
    if (state === undefined) this.#host.dropped('malformed')
    else this.#live.receiveAwareness(address, state)
  }

  async #receivePage({ kind, number: seq, payload }: DocumentFrame): Promise<void> {
    if (seq !== this.#replica.seq) return this.#host.dropped('unexpected')
    const entries = await Promise.all(
      splitEntries(payload).map(async (entry) => {
        const update = await this.#keys.open('edit', entry)
        if (update === undefined) this.#host.dropped('malformed')
        return { tag: entryTag(entry), update: update ?? new Uint8Array() }
      }),
    )
    const updates = this.#replica.extend(entries)
    this.#isCurrent = kind === 'lastPage'
    if (this.#isCurrent) this.#appendLater()
    else this.#socket.send(this.#replica.cursor)
    // This comes last, because observers of the application may throw.
    applyUpdates(this.doc, updates, FROM_EDGE)
  }

  #appendLater(): void {
    if (!this.#isCurrent || this.#replica.pending.size === 0) return
    this.#alarm ??= setAlarm(nowMs() + APPEND_DELAY_MS, () => {
      this.#alarm = undefined
      this.#enqueue(() => this.#append())
    })
  }

  /** Appends the oldest pending updates as one entry, if any pending update is due. */
  async #append(): Promise<void> {
    const unsent = [...this.#replica.pending.values()].filter(({ isSent }) => !isSent)
    if (!this.#isCurrent || this.#problem !== undefined) return
    this.#unsentParts = this.#unsentParts.filter((part) => !this.#replica.parts.has(part))
    const part = this.#unsentParts.shift()
    if (part === undefined && unsent.length === 0) return
    this.#appendLater()
    if (part !== undefined) return this.#sendEntry(part)
    if (unsent.every(({ dueAtMs }) => dueAtMs > nowMs())) return
    const batch: Uint8Array[] = []
    let bytes = 0
    for (const pending of unsent) {
      bytes += pending.update.length
      if (batch.length > 0 && bytes > LOG_BATCH_BYTES) break
      pending.isSent = true
      batch.push(pending.update)
    }
    const edit = mergeInHalves(batch)
    if (edit.length > EDIT_BYTES_MAX) this.#problem = 'over-quota'
    else if (edit.length <= ENTRY_BYTES_MAX) await this.#sendEntry(edit)
    else this.#unsentParts = splitEdit(edit, await this.#host.suite.hash.sha256(edit))
  }

  async #sendEntry(content: Uint8Array): Promise<void> {
    this.#socket.send(documentFrame('append', 0, await this.#keys.seal('edit', content)))
  }
}

/** One call of `mergeUpdates` takes quadratic time in the number of updates. */
function mergeInHalves(updates: Uint8Array[]): Uint8Array {
  if (updates.length <= 32) return Y.mergeUpdates(updates)
  const half = updates.length >> 1
  return Y.mergeUpdates([mergeInHalves(updates.slice(0, half)), mergeInHalves(updates.slice(half))])
}
