// This device's copy of a document's log, plus the pending updates that are not in the log yet. The
// identity's storage encrypts both.
//
// The edge stores a document as a log of edits, and this class keeps a *row* for each entry.
// log-content.ts adds the rows, and replica.ts the pending updates. Every change is made in memory
// at once, and committed to storage shortly afterwards.
//
// An update stays pending until it is contained in entries received from the edge, no matter which
// client appended them. This single rule covers offline edits, key rotation, and an edge that has
// lost its data.
//
// Tabs share the stored rows without a lock. That is safe because a tab only deletes a row after it
// has written other rows with the same content.
//
// The copy also holds the signed roster of members, and a *checkpoint*, the snapshot that replaces
// the beginning of the log. `seq` numbers the entries, and `digest` is a running hash of them.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { LOG_START, type LogEntry, type LogPosition } from '../../protocol/documents/entry.ts'
import { LIVE_BYTES_MAX } from '../../protocol/documents/limits.ts'
import { isInNextEntry, type WaitingEdit } from '../../protocol/documents/waiting-edit.ts'
import { oncePerMicrotask, type Storage } from '../core/index.ts'
import type { Changes, StorageEntry } from '../core/internals.ts'
import type { Role } from './api.ts'
import { Coverage } from './coverage.ts'
import { mergeBatch, type PendingUpdate } from './pending-updates.ts'
import { FOLDERS } from './storage-keys.ts'
import { findHarmfulUpdates } from './updates.ts'

export interface LogRow extends LogPosition {
  /** The log's digest before this entry. Undefined for a checkpoint. */
  readonly previous: Uint8Array | undefined
  /** The entry that this row came from. */
  readonly source: Pick<LogEntry, 'hash' | 'signer' | 'schema'>
  /** The Yjs update. Empty if a member's removal has voided it, or it would damage a Y.Doc. */
  readonly update: Uint8Array
}

export interface DeviceLogOptions {
  readonly storage: Storage
  /** The document's id as text. */
  readonly name: string
  /** A random id for this tab, which makes the storage keys of its pending updates unique. */
  readonly tab: string
  /**
   * True at the application's server, which never applies a document's content. The rows are then
   * kept only in memory, Yjs never parses them, and no update is ever pending.
   */
  readonly isServerCopy: boolean
  /** If true, the rows have no content at all. Only for the server's copy. */
  readonly isRosterOnly: boolean
  /**
   * Frees storage by deleting data that can be downloaded again. Resolves to true if it deleted
   * anything.
   */
  freeStorage(): Promise<boolean>
}

/**
 * Every keystroke adds a pending row. Each time this number of rows has been added, the small rows
 * are merged, so that a document still opens quickly after a month offline.
 */
const MERGE_AT_ROWS = 256

export const TAB_ID_BYTES = 9

export class DeviceLog {
  /** The checkpoint if there is one, then the entries after it. */
  #rows: LogRow[] = []
  /** Pending updates, by storage key. */
  readonly #pending = new Map<string, PendingUpdate>()
  #failure: Error | undefined
  #onCommit: (() => void) | undefined
  #options: DeviceLogOptions
  #role: Role | undefined
  /** The writes for the next commit. An undefined value deletes its key. */
  readonly #unstoredChanges = new Map<string, Uint8Array | undefined>()
  readonly #commitSoon = oncePerMicrotask(() => void this.commit())
  #coverage: Coverage | undefined
  readonly #commits = new SerialQueue()
  /** The number in the storage key of the next pending update that this tab adds. */
  #nextPendingNumber = 0
  #isFrozen = false

  constructor(options: DeviceLogOptions) {
    this.#options = options
  }

  /** Sets the one listener that is called after each attempt to commit, even a failed one. */
  setCommitListener(listener: () => void): void {
    this.#onCommit = listener
  }

  get rows(): readonly LogRow[] {
    return this.#rows
  }

  get pending(): ReadonlyMap<string, PendingUpdate> {
    return this.#pending
  }

  /** Why the last commit has failed, if it has. */
  get failure(): Error | undefined {
    return this.#failure
  }

  get hasFailed(): boolean {
    return this.#failure !== undefined
  }

  get position(): LogPosition {
    return this.#rows.at(-1) ?? LOG_START
  }

  /** The seq of the checkpoint, or 0. */
  get base(): number {
    const [first] = this.#rows
    const startsWithCheckpoint = first !== undefined && !first.previous
    return startsWithCheckpoint ? first.seq : 0
  }

  get role(): Role | undefined {
    return this.#role
  }

  get isServerCopy(): boolean {
    return this.#options.isServerCopy
  }

  get isRosterOnly(): boolean {
    return this.#options.isRosterOnly
  }

  get isFrozen(): boolean {
    return this.#isFrozen
  }

  /** True if every change has been committed. */
  get isStored(): boolean {
    return this.#unstoredChanges.size === 0
  }

  /**
   * The insertions and deletions that the rows contain. Computed lazily, because merely opening a
   * document does not need it.
   */
  get coverage(): Coverage {
    if (this.isServerCopy) {
      return new Coverage()
    }

    this.#coverage ??= this.#rows.reduce(
      (all, { update }) => all.add(Coverage.fromUpdate(update)),
      new Coverage(),
    )

    return this.#coverage
  }

  // ---- loading, and small records ---------------------------------------------------------------

  /** Loads the roster entries and all updates stored on this device. */
  async load(): Promise<{ roster: Uint8Array[]; updates: Uint8Array[] }> {
    const { storage, name } = this.#options
    const list = async (folder: string) =>
      this.#isMemoryOnly(folder) ? [] : storage.list(`${folder}${name}/`)

    // Read the pending rows first, because another tab may move their content to the log between
    // our two reads.
    const pending = await list(FOLDERS.pending)
    const [roster, stored, role] = await Promise.all([
      list(FOLDERS.roster),
      list(FOLDERS.log),
      this.isServerCopy ? undefined : storage.get(FOLDERS.role + name),
    ])

    this.#role = role && (new TextDecoder().decode(role) as Role)

    const rows = stored.map(([, bytes]) => decodeCbor(bytes)[0] as LogRow)
    this.#rows = followChain(rows)

    // Rows outside the chain either follow a damaged row or belong to a log that the edge has lost.
    const chain = new Set(this.#rows)
    const strays = rows.filter((row) => !chain.has(row))

    for (const entry of pending) {
      this.#restorePending(entry)
    }

    this.#deleteRows(strays)

    const updates = [...rows.map(({ update }) => update), ...pending.map(([, update]) => update)]
    return { roster: roster.map(([, bytes]) => bytes), updates }
  }

  /**
   * Switches to another connection to the same storage, once the running commits have finished.
   * This is used when the client takes over a document that was opened before it started.
   */
  moveTo({
    storage,
    freeStorage,
  }: Pick<DeviceLogOptions, 'storage' | 'freeStorage'>): Promise<void> {
    return this.#commits.run(async () => {
      this.#options = { ...this.#options, storage, freeStorage }
    })
  }

  saveRole(role: Role | undefined): void {
    if (role !== this.#role && !this.isServerCopy) {
      this.#role = role
      this.#bufferChange(FOLDERS.role + this.#options.name, role && utf8(role))
    }
  }

  saveRosterEntry(index: number, bytes: Uint8Array): void {
    this.#bufferChange(`${FOLDERS.roster}${this.#options.name}/${index}`, bytes)
  }

  /** Loads the hash of the newest roster version that we know the edge to have too. */
  loadConfirmedHash(): Promise<Uint8Array | undefined> {
    return this.#options.storage.get(FOLDERS.confirmed + this.#options.name)
  }

  saveConfirmedHash(hash: Uint8Array): void {
    this.#bufferChange(FOLDERS.confirmed + this.#options.name, hash.slice())
  }

  /** Records that the edge has answered, so that the background sync can skip the document. */
  saveCheckedDate(dateMs: number): void {
    this.#bufferChange(FOLDERS.checked + this.#options.name, encodeCbor([dateMs], 'date'))
  }

  // ---- pending updates --------------------------------------------------------------------------

  /**
   * Records an update as pending, unless the log already contains it. Pass `adoptAtMs` for another
   * client's edit, which we append only if its author has not done so by then.
   */
  addPending(update: Uint8Array, times: Omit<WaitingEdit, 'update'> = {}): void {
    if (this.isServerCopy) {
      return
    }

    const coverage = Coverage.fromUpdate(update)
    if (coverage === undefined || this.coverage.contains(coverage)) {
      return
    }

    this.#storePending({ update, coverage, ...times, isOwn: times.adoptAtMs === undefined })

    if (this.#nextPendingNumber % MERGE_AT_ROWS === 0) {
      this.#mergePending()
    }
  }

  // ---- changing the log -------------------------------------------------------------------------

  /** Adds rows to the log, and drops the pending updates that it now contains. */
  extend(rows: readonly LogRow[]): void {
    for (const row of rows) {
      this.#rows.push(row)
      this.#coverage?.add(Coverage.fromUpdate(row.update))
      this.#saveRow(row)
    }

    this.#dropLoggedPending()
  }

  /**
   * Restarts the log from a checkpoint, or empties it. Old content that is missing from the new log
   * becomes pending again, and `omittedBytes` is its size.
   */
  restart(checkpoint?: LogRow, { keepsLaterRows = false } = {}): { omittedBytes: number } {
    const isRetained = ({ seq }: LogRow) => keepsLaterRows && seq > (checkpoint?.seq ?? 0)
    const oldRows = this.#rows
    const retained = oldRows.filter(isRetained)
    this.#rows = checkpoint ? [checkpoint, ...retained] : retained
    this.#coverage = undefined

    // `#deleteRows` makes pending whatever the new log lacks, so the growth in pending bytes is the
    // amount that the checkpoint has left out.
    const bytesBefore = this.#pendingBytes
    this.#deleteRows(oldRows.filter((row) => !isRetained(row)))
    const omittedBytes = this.#pendingBytes - bytesBefore

    if (checkpoint) {
      this.#saveRow(checkpoint)
    }

    this.#dropLoggedPending()
    return { omittedBytes }
  }

  /**
   * Removes the updates that would damage a Y.Doc, so that the document is intact when it is next
   * opened. A harmful entry or checkpoint is emptied, and a harmful pending update is deleted.
   */
  dropHarmful(): void {
    if (this.isServerCopy) {
      return
    }

    const harmful = findHarmfulUpdates(
      [...this.#rows, ...this.#pending.values()].map(({ update }) => update),
    )

    for (const [key, { update }] of this.#pending) {
      if (harmful.includes(update)) {
        this.#dropPending(key)
      }
    }

    this.#rows = this.#rows.map((row) =>
      harmful.includes(row.update) ? this.#saveRow({ ...row, update: NO_BYTES }) : row,
    )
    this.#coverage = undefined
  }

  // ---- storage ----------------------------------------------------------------------------------

  /**
   * Forgets the pending updates and stores no further changes. Once this resolves, the caller can
   * safely delete stored rows.
   */
  freeze(): Promise<void> {
    this.#isFrozen = true
    this.#pending.clear()

    for (const key of this.#unstoredChanges.keys()) {
      if (key.startsWith(FOLDERS.pending)) {
        this.#unstoredChanges.delete(key)
      }
    }

    return this.commit().then(() => this.#unstoredChanges.clear())
  }

  /**
   * Writes the buffered changes to storage. Never rejects: failed changes are retried with the next
   * commit.
   */
  commit(): Promise<void> {
    return this.#commits.run(async () => {
      if (this.isStored) {
        return
      }

      const changes = new Map(this.#unstoredChanges)

      try {
        await this.#write(changes)

        // A key that has changed again during the commit stays for the next one.
        for (const [key, value] of changes) {
          if (this.#unstoredChanges.get(key) === value) {
            this.#unstoredChanges.delete(key)
          }
        }

        this.#failure = undefined
      } catch (error) {
        this.#failure = error as Error
      }

      this.#onCommit?.()
    })
  }

  /** If the disk may be full, this frees some space and tries once more. */
  async #write(changes: Changes): Promise<void> {
    const { storage, freeStorage } = this.#options

    await storage.commit(changes).catch(async (error) => {
      if (!mayBeFull(error) || !(await freeStorage())) {
        throw error
      }

      await storage.commit(changes)
    })
  }

  get #pendingBytes(): number {
    return [...this.#pending.values()].reduce((sum, { update }) => sum + update.length, 0)
  }

  #isMemoryOnly(key: string): boolean {
    return this.isServerCopy && (key.startsWith(FOLDERS.log) || key.startsWith(FOLDERS.pending))
  }

  #bufferChange(key: string, value: Uint8Array | undefined): void {
    if (this.#isFrozen || this.#isMemoryOnly(key)) {
      return
    }

    this.#unstoredChanges.set(key, value)
    this.#commitSoon()
  }

  #saveRow(row: LogRow): LogRow {
    this.#bufferChange(this.#rowKey(row), encodeCbor([row], 'row'))
    return row
  }

  #rowKey({ seq, digest, previous }: LogRow): string {
    const kindPrefix = previous ? '' : 'checkpoint '
    return `${FOLDERS.log}${this.#options.name}/${seq}/${kindPrefix}${toBase64url(digest)}`
  }

  /** Deletes rows. Any of their content that is missing from the log becomes pending. */
  #deleteRows(rows: readonly LogRow[]): void {
    for (const row of rows) {
      this.#bufferChange(this.#rowKey(row), undefined)
      this.addPending(row.update)
    }
  }

  #restorePending([key, update]: StorageEntry): void {
    const coverage = Coverage.fromUpdate(update)
    if (coverage === undefined || this.coverage.contains(coverage)) {
      this.#bufferChange(key, undefined)
    } else {
      this.#pending.set(key, { update, coverage, isOwn: true })
    }
  }

  #storePending(pending: PendingUpdate): void {
    const { name, tab } = this.#options
    const key = `${FOLDERS.pending}${name}/${tab}/${this.#nextPendingNumber}`
    this.#nextPendingNumber++

    this.#pending.set(key, pending)
    this.#bufferChange(key, pending.update)
  }

  #dropPending(key: string): void {
    this.#pending.delete(key)
    this.#bufferChange(key, undefined)
  }

  /** Drops the pending updates that the log contains. */
  #dropLoggedPending(): void {
    for (const [key, { coverage }] of this.#pending) {
      if (this.coverage.contains(coverage)) {
        this.#dropPending(key)
      }
    }
  }

  /** Replaces the small pending updates of our next entry with one, if there are enough of them. */
  #mergePending(): void {
    const isSmallAndDue = (pending: PendingUpdate) =>
      isInNextEntry(pending) && pending.update.length < LIVE_BYTES_MAX
    const small = new Map([...this.#pending].filter(([, pending]) => isSmallAndDue(pending)))
    if (small.size < MERGE_AT_ROWS / 2) {
      return
    }

    const parts = [...small.values()]
    const update = mergeBatch(parts)
    const coverage = update && Coverage.fromUpdate(update)
    if (update === undefined || coverage === undefined) {
      return
    }

    for (const key of small.keys()) {
      this.#dropPending(key)
    }

    const sharedTimes = parts.flatMap((part) => part.sharedAtMs ?? [])
    const sharedAtMs = sharedTimes.length === parts.length ? Math.min(...sharedTimes) : undefined
    const isOwn = parts.some((part) => part.isOwn)
    this.#storePending({ update, coverage, sharedAtMs, isOwn })
  }
}

/** Returns the rows that follow each other from the last checkpoint, or from the log's start. */
function followChain(rows: readonly LogRow[]): LogRow[] {
  const byPrevious = new Map(rows.map((row) => [String(row.previous), row]))
  const checkpoint = rows.findLast(({ previous }) => !previous)
  const chain: LogRow[] = []

  let row = checkpoint ?? byPrevious.get(String(LOG_START.digest))
  while (row !== undefined) {
    chain.push(row)
    row = byPrevious.get(String(row.digest))
  }

  return chain
}

/**
 * True if a failed commit may be due to a full disk. Browsers report that as `QuotaExceededError`.
 * Freeing storage deletes the user's offline copies, so their other errors must not trigger it.
 */
function mayBeFull({ cause }: Error): boolean {
  return !(cause instanceof DOMException) || cause.name === 'QuotaExceededError'
}
