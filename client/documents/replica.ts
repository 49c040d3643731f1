// This device's copy of a document's log, and the pending updates that the log lacks.
//
// An update is pending until the entries from the edge contain it, whichever client appended them. Tabs share the rows without a lock:
// entries are never deleted, and a pending row is deleted only in a commit that follows or holds those entries.

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/wire/base64url.ts'
import { EditParts } from '../../protocol/documents/edit-parts.ts'
import { documentFrame, parseDocumentFrame } from '../../protocol/documents/frames.ts'
import type { Storage } from '../core/identity/storage.ts'
import { nowMs } from '../core/machine-runner.ts'

export interface PendingUpdate {
  readonly update: Uint8Array
  readonly dueAtMs: number
  /** True after it was appended on the present socket. */
  isSent: boolean
}

export interface OpenedEntry {
  readonly tag: Uint8Array
  /** Empty if the entry did not decrypt. */
  readonly update: Uint8Array
}

/** Applies updates in one transaction. Skips those that Yjs cannot decode, so that they block nothing. */
export function applyUpdates(doc: Y.Doc, updates: readonly Uint8Array[], origin?: unknown): void {
  const apply = () => {
    for (const update of updates) {
      try {
        Y.applyUpdate(doc, update)
      } catch {
        // All clients skip the same update.
      }
    }
  }
  Y.transact(doc, apply, origin, false)
}

export class Replica {
  /** By the keys of their rows. */
  readonly pending = new Map<string, PendingUpdate>()
  /** The `read` frame that asks for the next entries. */
  cursor: Uint8Array = documentFrame('read')
  /** The parts of large edits that the log has. */
  parts = new EditParts()
  hasFailed = false
  onCommit = () => {}
  readonly #storage: Storage
  readonly #tab = crypto.randomUUID()
  #rows = 0
  /** Has the entries of the log, and nothing else. */
  #logged = new Y.Doc()
  #snapshot = Y.emptySnapshot
  readonly #changes = new Map<string, Uint8Array | undefined>()
  #commits = Promise.resolve()

  constructor(storage: Storage) {
    this.#storage = storage
  }

  get seq(): number {
    return parseDocumentFrame(this.cursor)?.number ?? 0
  }

  get isStored(): boolean {
    return this.#changes.size === 0
  }

  /** Resolves to all updates on this device. Another tab may move updates to the log meanwhile, so the log is read last. */
  async load(): Promise<Uint8Array[]> {
    const pending = await this.#storage.list('pending/')
    this.cursor = (await this.#storage.get('cursor')) ?? this.cursor
    const rows = await this.#storage.list('log/')
    const entries = new EditParts().join(rows.map(([, update]) => update))
    for (const [key, update] of pending) this.pending.set(key, { update, dueAtMs: 0, isSent: false })
    // Follows the entries back from the cursor. Other rows are from a log that the edge lost, or from a tab that is ahead.
    const chain: Uint8Array[] = []
    let tag = this.#tag
    for (const [key, update] of rows.toReversed()) {
      const [, seq, own, previous = ''] = key.split('/')
      if (Number(seq) !== this.seq - chain.length || own !== tag) continue
      chain.push(update)
      tag = previous
    }
    if (chain.length === this.seq) this.#apply(this.parts.join(chain.reverse()))
    else this.cursor = documentFrame('read') // A row is damaged, so the log is read again.
    if (this.seq !== rows.length) for (const update of entries) this.add(update, 0)
    return [...entries, ...pending.map(([, update]) => update)]
  }

  /** Merges the loaded updates into the document. Its earlier content becomes pending. */
  fill(doc: Y.Doc, updates: readonly Uint8Array[]): void {
    this.add(Y.encodeStateAsUpdate(doc), 0)
    applyUpdates(doc, updates, this)
  }

  /** Makes an update pending, unless the log has it. */
  add(update: Uint8Array, dueAtMs: number): void {
    if (!this.#lacks(update)) return
    const key = `pending/${nowMs()}/${this.#rows++}/${this.#tab}`
    this.pending.set(key, { update, dueAtMs, isSent: false })
    this.#changes.set(key, update)
    void this.commit()
  }

  /** Takes the entries that follow the cursor. Returns their whole updates. */
  extend(entries: readonly OpenedEntry[]): Uint8Array[] {
    for (const { tag, update } of entries) {
      const previous = this.#tag
      this.cursor = documentFrame('read', this.seq + 1, tag)
      this.#changes.set(`log/${this.seq}/${this.#tag}/${previous}`, update).set('cursor', this.cursor)
    }
    const updates = this.parts.join(entries.map(({ update }) => update))
    this.#apply(updates)
    void this.commit()
    return updates
  }

  /** The edge has lost entries. All entries of this device are pending until its new log has them. */
  async reset(): Promise<void> {
    const unstored = [...this.#changes].filter(([key]) => key.startsWith('log/'))
    const rows = new Map([...(await this.#storage.list('log/')), ...unstored])
    this.parts = new EditParts()
    this.#logged = new Y.Doc()
    this.#snapshot = Y.emptySnapshot
    this.cursor = documentFrame('read')
    this.#changes.set('cursor', this.cursor)
    const entries = [...rows.values()].filter((entry) => entry !== undefined)
    for (const update of new EditParts().join(entries)) this.add(update, 0)
    void this.commit()
  }

  /** Never rejects. Changes that failed are part of the next commit. */
  commit(): Promise<void> {
    this.#commits = this.#commits.then(async () => {
      if (this.isStored) return
      const changes = new Map(this.#changes)
      try {
        await this.#storage.commit(changes)
        for (const [key, value] of changes) if (this.#changes.get(key) === value) this.#changes.delete(key)
        this.hasFailed = false
      } catch {
        this.hasFailed = true
      }
      this.onCommit()
    })
    return this.#commits
  }

  /** Names the last entry in keys of rows. */
  get #tag(): string {
    return toBase64url(this.cursor)
  }

  #apply(entries: readonly Uint8Array[]): void {
    applyUpdates(this.#logged, entries)
    this.#snapshot = Y.snapshot(this.#logged)
    for (const [key, { update }] of this.pending) {
      if (this.#lacks(update)) continue
      this.pending.delete(key)
      this.#changes.set(key, undefined)
    }
  }

  /** Returns true if the update inserts or deletes something that the log does not. */
  #lacks(update: Uint8Array): boolean {
    const { sv: clocks, ds: deleted } = this.#snapshot
    const isDeleted = (client: number, from: number, to: number) =>
      deleted.clients.get(client)?.some(({ clock, len }) => clock <= from && to <= clock + len)
    try {
      const { structs, ds } = Y.decodeUpdate(update)
      if (structs.some(({ id, length }) => id.clock + length > (clocks.get(id.client) ?? 0))) return true
      return [...ds.clients].some(([client, ranges]) =>
        ranges.some(({ clock, len }) => !isDeleted(client, clock, clock + len)),
      )
    } catch {
      return false // An invalid entry has nothing to save.
    }
  }
}
