// This device's copy of a document: the checkpoint, a row for each later entry of the log, and the
// pending updates. All are encrypted on the device, and are read in one transaction.
//
// An update stays pending until the log contains it, no matter which client has appended it. This
// single rule covers offline edits, key rotation, and an edge that has lost its data.
//
// Every change is made in memory at once, and committed shortly after. Tabs share the stored copy
// without a lock. That is safe because a tab deletes an entry only in the commit with which it
// writes the same content elsewhere.

import { decodeCbor, encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { unlessThrown } from '../../../../protocol/core/base/formats/parsing.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import {
  isInNextEntry,
  type WaitingEdit,
} from '../../../../protocol/features/documents/append-schedule.ts'
import { LOG_START, type LogPosition } from '../../../../protocol/features/documents/entry.ts'
import { BLOB_BYTES_MAX, LIVE_BYTES_MAX } from '../../../../protocol/features/documents/limits.ts'
import type { LogRow, PendingEdit } from '../../../../protocol/features/documents/sync-types.ts'
import { BOOKKEEPING_MARK, type StorageEntry } from '../../../host/index.ts'
import {
  type LocalVault,
  readStoredVault,
  type StoredVault,
  type VaultStore,
} from '../vault/local-vault.ts'
import { FOLDERS } from '../vault/storage-keys.ts'
import { findHarmfulUpdates, mergeInHalves } from '../yjs.ts'
import { Coverage } from './coverage.ts'

/**
 * Every keystroke adds a pending update. We merge the small ones this often, so that a document
 * still opens quickly after a month offline.
 */
const MERGE_EVERY_UPDATES = 256

/** A batch becomes one entry of the log. It stays well below the size limit of an entry. */
const BATCH_BYTES_MAX = BLOB_BYTES_MAX / 2

/** What a store has of one document. */
export interface StoredContent extends StoredVault {
  readonly rows: readonly LogRow[]
  readonly pending: readonly StorageEntry[]

  /**
   * True if the document has synced on this device before, or was begun here. The rows of a first
   * sync that was interrupted do not count.
   */
  readonly isComplete: boolean
}

/** Nothing is verified here, because the device stores only what it has verified. */
export async function readStoredContent(store: VaultStore, id: string): Promise<StoredContent> {
  const logFolder = `${FOLDERS.log}${id}/`
  const folders = [logFolder, `${FOLDERS.pending}${id}/`]
  const { entries, ...vault } = await readStoredVault(store, id, folders)

  const below = (folder: string) => entries.filter(([key]) => key.startsWith(folder))
  const rows = below(`${logFolder}rows/`).map(([, bytes]) => decodeCbor(bytes)[0] as LogRow)
  const pending = below(FOLDERS.pending)

  // Another tab may have deleted rows to free space, while this document was open.
  const syncedSeq = below(`${logFolder}synced`)[0]?.[1]
  const lastSeq = followChain(rows).at(-1)?.seq ?? 0
  const wasBegunHere = rows.length === 0 && pending.some(([key]) => !key.includes(BOOKKEEPING_MARK))
  const isComplete = syncedSeq ? lastSeq >= (decodeCbor(syncedSeq)[0] as number) : wasBegunHere

  return { ...vault, rows, pending, isComplete }
}

export interface UpdateOrigin extends Omit<WaitingEdit, 'update'> {
  /** True for another device's edit, until this one makes an edit that may depend on it. */
  isUnrelated?: boolean

  /** True if it is not the user's work. Its key then has a mark, and `signOut()` ignores it. */
  readonly isBookkeeping?: boolean
}

/** A reader keeps content that the log has lost, but cannot append it. */
const KEPT_BY_READER: UpdateOrigin = { adoptAtMs: 0, isUnrelated: true, isBookkeeping: true }

export interface PendingUpdate extends PendingEdit, UpdateOrigin {
  readonly coverage: Coverage
}

export class StoredCopy {
  /** The entries of the log, oldest first. The first may be a checkpoint. */
  rows: LogRow[] = []

  /** Oldest first. Until `load`, they wait in memory. */
  readonly pending = new Set<PendingUpdate>()

  readonly #vault: LocalVault
  #coverage: Coverage | undefined

  /** The start of the keys of this tab's pending updates. */
  #pendingPrefix: string | undefined
  #addedCount = 0

  constructor(vault: LocalVault) {
    this.#vault = vault
    vault.onFreeze = () => this.#deletePending(() => true)
  }

  /**
   * Takes up what the store has. `tabId` must be unique to this copy. Returns the edits that were
   * waiting in memory and that the log lacks, which the caller must add again or give up.
   */
  load(content: StoredContent, tabId: string): Uint8Array[] {
    const waiting = [...this.pending]
    this.pending.clear()

    this.rows = followChain(content.rows)
    this.#coverage = undefined
    this.#pendingPrefix = `${FOLDERS.pending}${content.id}/${tabId}/`

    // The author of a stored update is not known, so we treat it as our own.
    for (const [key, update] of content.pending) {
      const coverage = Coverage.fromUpdate(update)
      if (coverage === undefined || this.coverage.contains(coverage)) {
        this.#vault.save(key, undefined)
      } else {
        const isKept = content.role === 'read' && key.includes(BOOKKEEPING_MARK)
        this.pending.add({ update, coverage, key, isOwn: !isKept, ...(isKept && KEPT_BY_READER) })
      }
    }

    // Any other rows follow a damaged one, or belong to a log that the edge has lost.
    this.#moveToPending(content.rows.filter((row) => !this.rows.includes(row)))

    return waiting.filter((edit) => !this.coverage.contains(edit.coverage)).map(toUpdate)
  }

  // ---- the log ----------------------------------------------------------------------------------

  /** How far we have read the log. */
  get position(): LogPosition {
    return this.rows.at(-1) ?? LOG_START
  }

  /** The seq of the checkpoint, or 0 if there is none. */
  get checkpointSeq(): number {
    const [first] = this.rows
    return first !== undefined && isCheckpoint(first) ? first.seq : 0
  }

  /** The ids of the rows' insertions and deletions. Lazy, as opening a document needs none. */
  get coverage(): Coverage {
    this.#coverage ??= this.rows.reduce(
      (all, { update }) => all.add(Coverage.fromUpdate(update)),
      new Coverage(),
    )

    return this.#coverage
  }

  /** Adds rows to the log, and drops the pending updates that it now contains. */
  addRows(rows: readonly LogRow[]): void {
    for (const row of rows) {
      this.rows.push(row)
      this.#coverage?.add(Coverage.fromUpdate(row.update))
      this.#saveRow(row)
    }

    this.#deletePending(({ coverage }) => this.coverage.contains(coverage))
  }

  /**
   * Replaces the rows up to this seq with a checkpoint, or with nothing. The edits that get lost
   * that way become pending again, and the result is their size.
   */
  replaceRows(lastSeq: number, checkpoint?: LogRow): number {
    const replaced = this.rows.filter(({ seq }) => seq <= lastSeq)
    const kept = this.rows.slice(replaced.length)
    this.rows = checkpoint ? [checkpoint, ...kept] : kept
    this.#coverage = undefined

    const omittedBytes = this.#moveToPending(replaced)
    if (checkpoint) {
      this.#saveRow(checkpoint)
    }

    return omittedBytes
  }

  /** Removes the updates that would damage a Y.Doc, so that it is intact when next opened. */
  dropHarmful(): void {
    const harmful = findHarmfulUpdates([...this.rows, ...this.pending].map(toUpdate))
    this.#deletePending(({ update }) => harmful.includes(update))

    // Their rows stay, because the chain of digests needs them.
    for (const [index, row] of this.rows.entries()) {
      if (harmful.includes(row.update)) {
        const emptied = { ...row, update: NO_BYTES }
        this.rows[index] = emptied
        this.#coverage = undefined
        this.#saveRow(emptied)
      }
    }
  }

  /** Records that the rows are everything that the edge had, so that a page may show them. */
  markComplete(): void {
    const key = `${FOLDERS.log}${this.#vault.id}/synced`
    this.#vault.save(key, encodeCbor([this.position.seq], 'seq'))
  }

  /** Deletes these rows from storage. Returns how many of their bytes have become pending. */
  #moveToPending(rows: readonly LogRow[]): number {
    const origin = this.#vault.storedRole === 'read' ? KEPT_BY_READER : {}

    let bytes = 0
    for (const row of rows) {
      this.#vault.save(this.#rowKey(row), undefined)
      bytes += this.addPending(row.update, origin) ? row.update.length : 0
    }

    return bytes
  }

  #saveRow(row: LogRow): void {
    this.#vault.save(this.#rowKey(row), encodeCbor([row], 'row'))
  }

  #rowKey(row: LogRow): string {
    const name = `${isCheckpoint(row) ? 'checkpoint ' : ''}${toBase64url(row.digest)}`
    return `${FOLDERS.log}${this.#vault.id}/rows/${row.seq}/${name}`
  }

  // ---- pending updates --------------------------------------------------------------------------

  /** Returns false, and does nothing, if the update is malformed or the log already contains it. */
  addPending(update: Uint8Array, origin: UpdateOrigin = {}): boolean {
    const coverage = Coverage.fromUpdate(update)
    if (coverage === undefined || this.#vault.isFrozen || this.coverage.contains(coverage)) {
      return false
    }

    if (!origin.isUnrelated) {
      this.countAllAsOwnWork()
    }

    this.#savePending({ update, coverage, ...origin, isOwn: origin.adoptAtMs === undefined })
    if (this.#addedCount % MERGE_EVERY_UPDATES === 0) {
      this.#mergeSmallUpdates()
    }

    return true
  }

  /** Call this when this device has made an edit, which may depend on any pending update. */
  countAllAsOwnWork(): void {
    for (const pending of this.pending) {
      pending.isUnrelated = false
    }
  }

  #savePending(pending: Omit<PendingUpdate, 'key'>): void {
    const mark = pending.isBookkeeping ? BOOKKEEPING_MARK : ''
    const key = this.#pendingPrefix && this.#pendingPrefix + mark + this.#addedCount
    this.#addedCount += 1
    this.pending.add({ ...pending, key })

    if (key !== undefined) {
      this.#vault.save(key, pending.update)
    }
  }

  #deletePending(condition: (pending: PendingUpdate) => boolean): void {
    for (const pending of [...this.pending].filter(condition)) {
      this.pending.delete(pending)
      if (pending.key !== undefined) {
        this.#vault.save(pending.key, undefined)
      }
    }
  }

  /** Merges only updates that we are going to append together anyway. */
  #mergeSmallUpdates(): void {
    const isMergeable = (pending: PendingUpdate) =>
      isInNextEntry(pending) && pending.update.length < LIVE_BYTES_MAX
    const parts = [...this.pending].filter(isMergeable)

    const update = parts.length >= MERGE_EVERY_UPDATES / 2 ? mergeBatch(parts) : undefined
    const coverage = update && Coverage.fromUpdate(update)
    if (update === undefined || coverage === undefined) {
      return
    }

    // The other clients have seen the merged update only if they have seen all of its parts.
    const sentTimes = parts.flatMap((part) => part.sentLiveAtMs ?? [])
    const sentLiveAtMs = sentTimes.length === parts.length ? Math.min(...sentTimes) : undefined

    this.#deletePending(isMergeable)
    this.#savePending({ update, coverage, sentLiveAtMs, isOwn: parts.some(({ isOwn }) => isOwn) })
  }
}

const toUpdate = ({ update }: { readonly update: Uint8Array }) => update

function isCheckpoint(row: LogRow): boolean {
  return !row.previous
}

/** Returns the rows that follow each other from the last checkpoint, or from the log's start. */
function followChain(rows: readonly LogRow[]): LogRow[] {
  const byPrevious = new Map(rows.map((row) => [String(row.previous), row]))
  const chain: LogRow[] = []

  let row = rows.findLast(isCheckpoint) ?? byPrevious.get(String(LOG_START.digest))
  while (row !== undefined) {
    chain.push(row)
    row = byPrevious.get(String(row.digest))
  }

  return chain
}

/**
 * Returns one update that contains a batch of the oldest updates, or undefined if there are none.
 * `alternative` is used instead if it contains them too, and is smaller.
 */
export function mergeOldest(
  updates: Iterable<PendingUpdate>,
  alternative?: Uint8Array,
): Uint8Array | undefined {
  const batch: PendingUpdate[] = []
  let bytes = 0
  for (const pending of updates) {
    bytes += pending.update.length
    if (batch.length === 0 || bytes < BATCH_BYTES_MAX) {
      batch.push(pending)
    }
  }

  if (batch.length === 0) {
    return undefined
  }

  const merged = mergeBatch(batch)
  const isSmaller = alternative !== undefined && alternative.length < (merged?.length ?? Infinity)
  if (isSmaller && containsAll(alternative, batch)) {
    return alternative
  }

  return merged ?? batch[0]?.update
}

/** Returns undefined if the merge loses content, which a malicious writer's update can cause. */
function mergeBatch(batch: readonly PendingUpdate[]): Uint8Array | undefined {
  const update = unlessThrown(() => mergeInHalves(batch.map(toUpdate)))
  return update && containsAll(update, batch) ? update : undefined
}

function containsAll(update: Uint8Array, batch: readonly PendingUpdate[]): boolean {
  const coverage = Coverage.fromUpdate(update)
  return batch.every((pending) => coverage?.contains(pending.coverage))
}
