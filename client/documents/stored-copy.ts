// This device's copy of a document. It has a *row* for each entry of the edge's log of edits, the
// *pending* updates that are not in that log yet, and a few small records. The first row may be a
// *checkpoint*, a snapshot that replaces the beginning of the log.
//
// Every change is made in memory at once, and committed to the encrypted storage shortly after.
// Tabs share the stored rows without a lock. That is safe because a tab only deletes a row after it
// has written the same content elsewhere. This class keeps that rule, by moving content between the
// rows (stored-log.ts) and the pending updates (pending-set.ts).

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { LOG_START, type LogPosition } from '../../protocol/documents/entry-bodies.ts'
import type { Role } from './api.ts'
import { Coverage } from './coverage.ts'
import { isCheckpoint, type LogRow } from './log-rows.ts'
import { PendingSet, type UpdateOrigin } from './pending-set.ts'
import type { PendingUpdate } from './pending-updates.ts'
import { FOLDERS, MARK } from './storage-keys.ts'
import { StoredLog } from './stored-log.ts'
import { findHarmfulUpdates } from './updates.ts'
import { WriteBuffer, type WriteTarget } from './write-buffer.ts'

export interface StoredCopyOptions extends WriteTarget {
  /** The document's id as text. */
  readonly name: string
  /** A random id for this tab, which makes the storage keys of its pending updates unique. */
  readonly tab: string
  /**
   * True at the application's server, which never applies a document's content. The rows are then
   * kept only in memory, Yjs never parses them, and no update is ever pending.
   */
  readonly isServerCopy: boolean
  /** True if the server only changes the list of members, and so leaves every row empty. */
  readonly isRosterOnly: boolean
}

export const TAB_ID_BYTES = 9
/** Stored in place of a role that this client has lost. */
const LOST_ROLE = 'none'

export class StoredCopy {
  readonly isServerCopy: boolean
  readonly isRosterOnly: boolean
  /**
   * True if `load` has found the content: the document has synced on this device before, or was
   * begun here. Rows of a first sync that was interrupted do not count.
   */
  hadContent = false
  readonly #id: string
  readonly #writes: WriteBuffer
  readonly #pending: PendingSet
  readonly #log: StoredLog
  #role: Role | typeof LOST_ROLE | undefined

  constructor(options: StoredCopyOptions) {
    const { name: id, tab } = options
    this.isServerCopy = options.isServerCopy
    this.isRosterOnly = options.isRosterOnly
    this.#id = id
    this.#writes = new WriteBuffer(options)
    this.#log = new StoredLog((name, value) => {
      if (!this.isServerCopy) {
        this.#writes.set(`${FOLDERS.log}${id}/${name}`, value)
      }
    })
    this.#pending = new PendingSet(this.#writes, `${FOLDERS.pending}${id}/${tab}/`, (coverage) =>
      this.coverage.contains(coverage),
    )
  }

  /** Resolves to the stored entries of the *roster* (the list of members), and to all updates. */
  async load(): Promise<{ roster: Uint8Array[]; updates: Uint8Array[] }> {
    const { storage } = this.#writes
    const list = (folder: string) => storage.list(`${folder}${this.#id}/`)

    if (this.isServerCopy) {
      const roster = await list(FOLDERS.roster)
      return { roster: roster.map(([, bytes]) => bytes), updates: [] }
    }

    // Read the pending updates first, because another tab may move them to the log between our
    // two reads.
    const pending = await list(FOLDERS.pending)
    const [roster, storedRows, role, syncedMark] = await Promise.all([
      list(FOLDERS.roster),
      list(FOLDERS.log),
      storage.get(FOLDERS.role + this.#id),
      storage.get(FOLDERS.synced + this.#id),
    ])
    this.hadContent = syncedMark !== undefined || (storedRows.length === 0 && pending.length > 0)

    const rows = storedRows.map(([, bytes]) => decodeCbor(bytes)[0] as LogRow)
    const strayRows = this.#log.restore(rows)
    this.#role = role && (new TextDecoder().decode(role) as Role | typeof LOST_ROLE)

    for (const [key, update] of pending) {
      this.#pending.restore(key, update)
    }

    this.#moveToPending(strayRows)

    const updates = [...rows.map(({ update }) => update), ...pending.map(([, update]) => update)]
    return { roster: roster.map(([, bytes]) => bytes), updates }
  }

  // ---- the content ------------------------------------------------------------------------------

  get rows(): readonly LogRow[] {
    return this.#log.rows
  }

  /** The pending updates, by their storage key. */
  get pending(): ReadonlyMap<string, PendingUpdate> {
    return this.#pending.byKey
  }

  get hasPendingOwnWork(): boolean {
    return this.#pending.hasOwnWork
  }

  /** How far we have read the log. */
  get position(): LogPosition {
    return this.#log.rows.at(-1) ?? LOG_START
  }

  /** The sequence number of the checkpoint, or 0 if there is none. */
  get checkpointSeq(): number {
    const [first] = this.#log.rows
    return first !== undefined && isCheckpoint(first) ? first.seq : 0
  }

  /** The ids of the rows' insertions and deletions. Lazy, as opening a document needs none. */
  get coverage(): Coverage {
    return this.isServerCopy ? new Coverage() : this.#log.coverage
  }

  /** Records an update as pending, unless the log already contains it. */
  addPending(update: Uint8Array, origin: UpdateOrigin = {}): void {
    if (!this.isServerCopy) {
      this.#pending.add(update, origin)
    }
  }

  countPendingAsOwnWork(): void {
    this.#pending.countAllAsOwnWork()
  }

  /** Adds rows to the log, and drops the pending updates that it now contains. */
  addRows(rows: readonly LogRow[]): void {
    this.#log.append(rows)
    this.#pending.deleteLogged()
  }

  /**
   * Replaces the rows that a checkpoint covers. If the checkpoint lacks some of their edits, those
   * become pending again. Returns how many bytes have become pending.
   */
  compact(checkpoint: LogRow): number {
    const laterRows = this.#log.rows.filter(({ seq }) => seq > checkpoint.seq)
    return this.#replaceRows(checkpoint, laterRows)
  }

  /** Like `compact`, but replaces all rows. Without a checkpoint, the log starts again empty. */
  reset(checkpoint?: LogRow): number {
    return this.#replaceRows(checkpoint, [])
  }

  /** Removes the updates that would damage a Y.Doc, so that it is intact when next opened. */
  dropHarmful(): void {
    if (this.isServerCopy) {
      return
    }

    const allUpdates = [...this.#log.rows, ...this.pending.values()].map(({ update }) => update)
    const harmful = findHarmfulUpdates(allUpdates)
    this.#pending.deleteWhere(({ update }) => harmful.includes(update))
    this.#log.emptyUpdates(harmful)
  }

  #replaceRows(checkpoint: LogRow | undefined, keptRows: LogRow[]): number {
    const replacedRows = this.#log.replace(checkpoint, keptRows)

    const omittedBytes = this.#moveToPending(replacedRows)
    if (checkpoint) {
      this.#log.saveRow(checkpoint)
    }

    this.#pending.deleteLogged()
    return omittedBytes
  }

  /**
   * Deletes these rows from storage. Their updates become pending, unless the remaining rows
   * contain them. Returns how many bytes have become pending.
   */
  #moveToPending(rows: readonly LogRow[]): number {
    const bytesBefore = this.#pending.bytes

    for (const row of rows) {
      this.#log.deleteRow(row)
      this.addPending(row.update)
    }

    return this.#pending.bytes - bytesBefore
  }

  // ---- small records ----------------------------------------------------------------------------

  /** This client's last known role. */
  get role(): Role | undefined {
    return this.#role === LOST_ROLE ? undefined : this.#role
  }

  /** Tells a client whose role has been taken away from one that has never had any. */
  get hasLostRole(): boolean {
    return this.#role === LOST_ROLE
  }

  saveRole(role: Role | undefined): void {
    if (role !== this.role && !this.isServerCopy) {
      this.#role = role ?? LOST_ROLE
      this.#writes.set(FOLDERS.role + this.#id, utf8(this.#role))
    }
  }

  saveRosterEntry(index: number, bytes: Uint8Array): void {
    this.#writes.set(`${FOLDERS.roster}${this.#id}/${index}`, bytes)
  }

  /** Loads the hash of the newest roster entry that we know the edge to have too. */
  loadConfirmedHash(): Promise<Uint8Array | undefined> {
    return this.#writes.storage.get(FOLDERS.confirmed + this.#id)
  }

  saveConfirmedHash(hash: Uint8Array): void {
    this.#writes.set(FOLDERS.confirmed + this.#id, hash.slice())
  }

  /** Records that we have caught up with the edge. The background sync can skip us for a while. */
  markSynced(dateMs: number): void {
    this.#writes.set(FOLDERS.checked + this.#id, encodeCbor([dateMs], 'date'))

    if (!this.isServerCopy) {
      this.#writes.set(FOLDERS.synced + this.#id, MARK)
    }
  }

  // ---- committing -------------------------------------------------------------------------------

  /** True if every change has been committed. */
  get isStored(): boolean {
    return this.#writes.isEmpty
  }

  /** Why the last commit has failed, if it has. */
  get failure(): Error | undefined {
    return this.#writes.failure
  }

  get hasFailed(): boolean {
    return this.failure !== undefined
  }

  get isFrozen(): boolean {
    return this.#writes.isFrozen
  }

  /** Sets the one listener that is called after each attempt to commit, even a failed one. */
  setCommitListener(listener: () => void): void {
    this.#writes.setCommitListener(listener)
  }

  /** Writes the changes now. It never rejects: failed changes go with the next commit. */
  commit(): Promise<void> {
    return this.#writes.commit()
  }

  /**
   * Forgets the pending updates and stores no further changes. Once this resolves, the caller can
   * safely delete the copy from storage.
   */
  freeze(): Promise<void> {
    this.#pending.forgetAll()
    return this.#writes.freeze(FOLDERS.pending)
  }
}
