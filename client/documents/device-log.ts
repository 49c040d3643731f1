// This device's copy of a document's log, and the pending updates that the log lacks. The identity's storage encrypts them.
//
// An update is pending until entries from the edge contain it, whichever client appended them. So one rule covers offline edits,
// new keys, and an edge that lost its data.
//
// Tabs share the rows without a lock. A tab deletes a row only if rows that it has written contain the content.

import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { LOG_START, type LogEntry, type LogPosition, NO_BYTES } from '../../protocol/documents/entry.ts'
import { BLOB_BYTES_MAX, LIVE_BYTES_MAX } from '../../protocol/documents/limits.ts'
import { type Entry, oncePerMicrotask, type Storage } from '../core/index.ts'
import { attempt, Coverage, harmfulUpdates, mergeInHalves } from './updates.ts'

export interface LogRow extends LogPosition {
  /** The digest before this entry. A checkpoint has none. */
  readonly previous: Uint8Array | undefined
  /** The entry, or the two votes of a checkpoint. */
  readonly sources: readonly Pick<LogEntry, 'hash' | 'signer' | 'schema'>[]
  /** Empty if the entry is void or harmful. */
  readonly update: Uint8Array
}

export interface PendingUpdate {
  readonly update: Uint8Array
  readonly coverage: Coverage
  /** When this client adopts the edit of another writer. It is 0 for its own edits, and for those that it has adopted. */
  dueAtMs: number
}

export interface DeviceLogOptions {
  readonly storage: Storage
  /** The document's id as text. */
  readonly name: string
  /** Makes the keys of this tab's pending rows unique. */
  readonly tab: string
  /** Deletes what the edge can send again. Resolves to true if there was any. */
  makeRoom(): Promise<boolean>
}

/** Each keystroke is a row. This many small rows become one, so that a month offline still opens fast. */
const MERGE_AT_ROWS = 256

/** The folders of the feature's storage. The document's id follows in each key. */
export const FOLDERS = {
  roster: 'roster/',
  /** The hash of the newest roster entry that the edge has confirmed. */
  confirmed: 'confirmed/',
  log: 'log/',
  pending: 'pending/',
  /** The seed of a document with a password, so that its link opens it. */
  seed: 'seed/',
  /** A note for the catalogue, for each day on which the document was opened. */
  opened: 'opened/',
  /** The position at which the last background sync ended. */
  cursor: 'cursor/',
} as const

export class DeviceLog {
  /** The checkpoint if there is one, then the entries after it. */
  rows: LogRow[] = []
  /** By the keys of their rows. */
  readonly pending = new Map<string, PendingUpdate>()
  hasFailed = false
  onCommit = () => {}
  readonly #options: DeviceLogOptions
  readonly #changes = new Map<string, Uint8Array | undefined>()
  readonly #commitSoon = oncePerMicrotask(() => void this.commit())
  #coverage: Coverage | undefined
  #commits = Promise.resolve()
  #added = 0

  constructor(options: DeviceLogOptions) {
    this.#options = options
  }

  get position(): LogPosition {
    return this.rows.at(-1) ?? LOG_START
  }

  /** The seq of the checkpoint, or 0. */
  get base(): number {
    const [first] = this.rows
    return first === undefined || first.previous ? 0 : first.seq
  }

  get isStored(): boolean {
    return this.#changes.size === 0
  }

  /** Made at first use, because a document that only opens does not need it. */
  get coverage(): Coverage {
    this.#coverage ??= this.rows.reduce((all, { update }) => all.add(Coverage.of(update)), new Coverage())
    return this.#coverage
  }

  /** Resolves to the roster entries, and to all updates of this device. */
  async load(): Promise<{ roster: Uint8Array[]; updates: Uint8Array[] }> {
    const { storage, name } = this.#options
    const list = (folder: string) => storage.list(`${folder}${name}/`)
    // Pending rows come first, because another tab can move their content to the log meanwhile.
    const pending = await list(FOLDERS.pending)
    const [roster, stored] = await Promise.all([list(FOLDERS.roster), list(FOLDERS.log)])
    const rows = stored.map(([, bytes]) => decodeCbor(bytes)[0] as LogRow)
    const next = new Map(rows.map((row) => [String(row.previous), row]))
    let row = rows.findLast(({ previous }) => !previous) ?? next.get(String(LOG_START.digest))
    for (; row !== undefined; row = next.get(String(row.digest))) this.rows.push(row)
    // Other rows follow a damaged row, or are from a log that the edge has lost.
    const chain = new Set(this.rows)
    const strays = rows.filter((each) => !chain.has(each))
    for (const entry of pending) this.#restore(entry)
    this.#release(strays)
    const updates = [...rows.map(({ update }) => update), ...pending.map(([, update]) => update)]
    return { roster: roster.map(([, bytes]) => bytes), updates }
  }

  saveRosterEntry(index: number, bytes: Uint8Array): void {
    this.#change(`${FOLDERS.roster}${this.#options.name}/${index}`, bytes)
  }

  loadConfirmedHash(): Promise<Uint8Array | undefined> {
    return this.#options.storage.get(FOLDERS.confirmed + this.#options.name)
  }

  saveConfirmedHash(hash: Uint8Array): void {
    this.#change(FOLDERS.confirmed + this.#options.name, hash.slice())
  }

  /** Makes an update pending, unless the log has it. */
  addPending(update: Uint8Array, dueAtMs: number): void {
    const coverage = Coverage.of(update)
    if (coverage === undefined || this.coverage.contains(coverage)) return
    this.#addPending({ update, coverage, dueAtMs })
    if (this.#added % MERGE_AT_ROWS === 0) this.#mergePending()
  }

  /** Returns the smallest update that contains the oldest pending ones that are due by then: their merge, or the given difference. */
  nextEdit(dueByMs: number, difference?: Uint8Array): Uint8Array | undefined {
    let bytes = 0
    const batch = [...this.pending.values()].filter(({ update, dueAtMs }) => {
      if (dueAtMs > dueByMs) return false
      bytes += update.length
      return bytes < BLOB_BYTES_MAX / 2 || bytes === update.length
    })
    const edits = [merged(batch), difference && containsAll(difference, batch) ? difference : undefined]
    return (
      edits.filter((edit) => edit !== undefined).sort((a, b) => a.length - b.length)[0] ?? batch[0]?.update
    )
  }

  extend(rows: readonly LogRow[]): void {
    for (const row of rows) {
      this.rows.push(row)
      this.#coverage?.add(Coverage.of(row.update))
      this.#save(row)
    }
    for (const [key, { coverage }] of this.pending)
      if (this.coverage.contains(coverage)) this.#dropPending(key)
  }

  /** Starts the log at a checkpoint, or empties it. Old content that the new log lacks becomes pending. */
  restart(checkpoint?: LogRow, keepsLaterRows = false): void {
    const isKept = ({ seq }: LogRow) => keepsLaterRows && seq > (checkpoint?.seq ?? 0)
    const old = this.rows
    this.rows = [...(checkpoint ? [checkpoint] : []), ...old.filter(isKept)]
    this.#coverage = undefined
    this.#release(old.filter((row) => !isKept(row)))
    if (checkpoint) this.#save(checkpoint)
    this.extend([])
  }

  /** Empties the entries and drops the pending updates that damage a Y.Doc. So the next Y.Doc is whole. */
  dropHarmful(): void {
    const harmful = harmfulUpdates([...this.rows, ...this.pending.values()].map(({ update }) => update))
    for (const [key, { update }] of this.pending) if (harmful.includes(update)) this.#dropPending(key)
    this.rows = this.rows.map((row) =>
      row.previous && harmful.includes(row.update) ? this.#save({ ...row, update: NO_BYTES }) : row,
    )
    this.#coverage = undefined
  }

  /** Never rejects. Changes that failed are part of the next commit. */
  commit(): Promise<void> {
    this.#commits = this.#commits.then(async () => {
      if (this.isStored) return
      const changes = new Map(this.#changes)
      const { storage, makeRoom } = this.#options
      try {
        await storage.commit(changes).catch(async (error) => {
          if (!(await makeRoom())) throw error
          await storage.commit(changes)
        })
        for (const [key, value] of changes) if (this.#changes.get(key) === value) this.#changes.delete(key)
        this.hasFailed = false
      } catch {
        this.hasFailed = true // The application sees the problem `storage-failed`.
      }
      this.onCommit()
    })
    return this.#commits
  }

  #change(key: string, value: Uint8Array | undefined): void {
    this.#changes.set(key, value)
    this.#commitSoon()
  }

  #save(row: LogRow): LogRow {
    this.#change(this.#keyOf(row), encodeCbor([row], 'row'))
    return row
  }

  #keyOf({ seq, digest, previous }: LogRow): string {
    return `${FOLDERS.log}${this.#options.name}/${seq}/${previous ? '' : 'checkpoint '}${toBase64url(digest)}`
  }

  /** Deletes rows, and keeps their content pending if the log lacks it. */
  #release(rows: readonly LogRow[]): void {
    for (const row of rows) {
      this.#change(this.#keyOf(row), undefined)
      this.addPending(row.update, 0)
    }
  }

  #restore([key, update]: Entry): void {
    const coverage = Coverage.of(update)
    if (coverage === undefined || this.coverage.contains(coverage)) this.#change(key, undefined)
    else this.pending.set(key, { update, coverage, dueAtMs: 0 })
  }

  #addPending(pending: PendingUpdate): void {
    const key = `${FOLDERS.pending}${this.#options.name}/${this.#options.tab}/${this.#added++}`
    this.pending.set(key, pending)
    this.#change(key, pending.update)
  }

  #dropPending(key: string): void {
    this.pending.delete(key)
    this.#change(key, undefined)
  }

  #mergePending(): void {
    const small = new Map(
      [...this.pending].filter(([, { update, dueAtMs }]) => dueAtMs === 0 && update.length < LIVE_BYTES_MAX),
    )
    const update = small.size >= MERGE_AT_ROWS / 2 ? merged([...small.values()]) : undefined
    const coverage = update && Coverage.of(update)
    if (update === undefined || coverage === undefined) return
    for (const key of small.keys()) this.#dropPending(key)
    this.#addPending({ update, coverage, dueAtMs: 0 })
  }
}

function containsAll(update: Uint8Array, batch: readonly PendingUpdate[]): boolean {
  const coverage = Coverage.of(update)
  return batch.every((pending) => coverage?.contains(pending.coverage))
}

/** Returns undefined if the merge lacks something, which an update from a hostile writer can cause. */
function merged(batch: readonly PendingUpdate[]): Uint8Array | undefined {
  const update = attempt(() => mergeInHalves(batch.map((pending) => pending.update)))
  return update && containsAll(update, batch) ? update : undefined
}
