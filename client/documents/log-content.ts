// Does the cryptography for log-sync.ts. It verifies and decrypts the pages of log entries that the
// edge sends, and adds them as rows to this device's copy. It also builds the signed entries that
// we send to the edge, and the *checkpoints*: snapshots that replace the beginning of the log.
//
// An entry is *void* if its author has been removed, and the removal did not list it as still
// valid. An update is *harmful* if it would damage a Y.Doc. The application's server has a copy
// too, but never lets Yjs parse its content.
//
// Throwing a `SyncFailure` ends the connection. If it names no problem, the client just reconnects.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { Hash } from '../../protocol/core/crypto/suite.ts'
import {
  checkpointBody,
  isEdit,
  LOG_START,
  type LogEntry,
  type LogPosition,
  largeEditBody,
  readBlobName,
  readLogPosition,
} from '../../protocol/documents/entry.ts'
import type { LogPage, RequestResult } from '../../protocol/documents/frames.ts'
import { BLOB_BYTES_MAX, CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import type { DeviceLog, LogRow } from './device-log.ts'
import { type LogConnection, type RunStep, SyncFailure } from './log-connection.ts'
import type { Membership } from './membership.ts'
import { decodeUpdate, mergeLog, withoutHarmful } from './updates.ts'

/** The content of an earlier version, and when the edge stored the last part of it. */
export interface StoredVersion {
  readonly updates: Uint8Array[]
  readonly savedAtMs: number
}

/** The content of a checkpoint, and the last entry that it covers. */
export interface MergedLog {
  readonly update: Uint8Array
  readonly position: LogPosition
}

export interface PageContent {
  readonly updates: Uint8Array[]
  /** How much content the page's checkpoint lacks, compared with the rows that it replaces. */
  readonly omittedBytes: number
}

const toSource = ({ hash, signer, schema }: LogEntry) => ({ hash, signer, schema })

export class LogContent {
  readonly #hash: Hash
  readonly #membership: Membership
  readonly #device: DeviceLog
  /**
   * The plaintext of the last large edit or checkpoint that we uploaded. When its entry comes back
   * in a page, we use this instead of downloading it again.
   */
  #lastUpload: { readonly entryHash: Uint8Array; readonly update: Uint8Array } | undefined

  constructor(hash: Hash, membership: Membership, device: DeviceLog) {
    this.#hash = hash
    this.#membership = membership
    this.#device = device
  }

  /** True if removing a member has invalidated rows that this device had already accepted. */
  get hasVoidRows(): boolean {
    const { roster } = this.#membership
    return this.#device.rows.some(
      ({ update, source }) => update.length > 0 && roster.isVoid(source),
    )
  }

  /**
   * The highest schema version in the log. Only current writers count, so a malicious writer cannot
   * keep the document read-only after it has been removed.
   */
  get schema(): number {
    const { roster } = this.#membership
    let highest = 0

    for (const { source } of this.#device.rows) {
      if (roster.isActive(source.signer)) {
        highest = Math.max(highest, source.schema)
      }
    }

    return highest
  }

  /** Verifies a page, and adds it to the device's log. */
  async read(connection: LogConnection, page: LogPage): Promise<PageContent> {
    const { signatures, roster } = this.#membership
    const device = this.#device
    const checkpoint =
      page.checkpoint.length > 0 ? await this.#readCheckpoint(connection, page) : undefined

    // A page normally continues our copy. With `isRestart`, our copy is not a prefix of the edge's
    // log, so the page replaces it.
    let position: LogPosition = page.isRestart ? (checkpoint ?? LOG_START) : device.position
    if (page.after !== position.seq) {
      throw new SyncFailure()
    }

    const rows: LogRow[] = []
    for (const entry of await this.#verifyEdits(page.entries)) {
      const previous = position.digest
      position = await signatures.advance(position, entry)

      const update = roster.isVoid(entry)
        ? NO_BYTES
        : await this.#decrypt(connection, position.seq, entry)
      rows.push({ ...position, previous, source: toSource(entry), update })
    }

    connection.throwIfClosed()

    let omittedBytes = 0
    if (checkpoint !== undefined) {
      omittedBytes = device.restart(checkpoint, { keepsLaterRows: !page.isRestart }).omittedBytes
    } else if (page.isRestart) {
      device.restart()
    }

    device.extend(rows)

    const added = checkpoint ? [checkpoint, ...rows] : rows
    return { updates: added.map(({ update }) => update), omittedBytes }
  }

  /** Encrypts, signs and appends an edit. A large one goes into a blob. */
  async append(
    connection: LogConnection,
    update: Uint8Array,
    schema: number,
  ): Promise<RequestResult | undefined> {
    const membership = this.#membership
    const sealed = await membership.keys?.seal('edit', update)
    if (sealed === undefined || sealed.length > BLOB_BYTES_MAX) {
      return 'too-large'
    }

    if (sealed.length <= CHUNK_BYTES) {
      const entry = await membership.sign('edit', sealed, { schema })
      return connection.append(entry)
    }

    const hash = await this.#hash.sha256(sealed)
    const body = largeEditBody({ hash, length: sealed.length })
    const entry = await membership.sign('largeEdit', body, { schema })
    this.#lastUpload = { entryHash: entry.hash, update }

    return connection.append(entry, { blob: sealed })
  }

  /** A checkpoint can take long to upload, so other requests get a turn between its parts. */
  async appendCheckpoint(
    connection: LogConnection,
    runStep: RunStep,
    merged?: MergedLog,
  ): Promise<RequestResult | undefined> {
    const checkpoint = await runStep(() => this.#buildCheckpoint(merged ?? this.#mergeRows()))
    if (checkpoint === undefined) {
      return undefined
    }

    const { entry, sealed, update } = checkpoint
    const result = await connection.append(entry, { blob: sealed, runStep })
    if (result === 'ok') {
      this.#lastUpload = { entryHash: entry.hash, update }
    }

    return result
  }

  /**
   * Merges the device's log. The open Y.Doc is not used, because it may hold edits that are not in
   * the log, and deleted content that is kept for undo.
   */
  #mergeRows(): MergedLog | undefined {
    const device = this.#device
    const merge = () => mergeLog(device.rows.map((row) => row.update))

    // If the rows cannot be merged, we try once more without the harmful ones.
    let update = merge()
    if (update === undefined) {
      device.dropHarmful()
      update = merge()
    }

    return update && { update, position: device.position }
  }

  async #buildCheckpoint(merged: MergedLog | undefined) {
    const sealed = merged && (await this.#membership.keys?.seal('checkpoint', merged.update))
    if (merged === undefined || sealed === undefined) {
      return undefined
    }

    const { update, position } = merged
    const hash = await this.#hash.sha256(sealed)
    const body = checkpointBody({ hash, length: sealed.length }, position)

    // A checkpoint normally carries the log's highest schema. A schema counts only while its signer
    // is a member, so removing a malicious writer undoes it. The application's server is never
    // removed, so it signs with 0, or it would make that writer's schema permanent.
    const schema = this.#membership.isServer ? 0 : this.schema
    const entry = await this.#membership.sign('checkpoint', body, { schema })
    return { entry, sealed, update }
  }

  /**
   * Downloads the newest version of the content that the edge had stored by this date.
   *
   * No entry is treated as void here. A removal lists only entries of the current log as still
   * valid, so the older work of a removed member would otherwise be missing.
   */
  async readVersion(connection: LogConnection, dateMs: number): Promise<StoredVersion> {
    const updates: Uint8Array[] = []
    let page = await connection.readVersion(dateMs, 0)
    let seq = page.after

    const { checkpoint } = page
    if (checkpoint.length > 0) {
      const entry = await this.#verifyCheckpoint(checkpoint)
      updates.push(await this.#decrypt(connection, seq, entry))
    }

    while (page.entries.length > 0) {
      for (const entry of await this.#verifyEdits(page.entries)) {
        seq += 1
        updates.push(await this.#decrypt(connection, seq, entry))
      }

      page = await connection.readVersion(dateMs, seq)

      const wasCompacted = !equalBytes(page.checkpoint, checkpoint)
      if (wasCompacted) {
        throw new SyncFailure()
      }
    }

    return {
      updates: this.#device.isServerCopy ? updates : withoutHarmful(updates),
      savedAtMs: page.savedAtMs,
    }
  }

  /**
   * Verifies and decrypts a page's checkpoint. Unless the page restarts our log, the checkpoint
   * must end at an entry that we have.
   */
  async #readCheckpoint(connection: LogConnection, page: LogPage): Promise<LogRow> {
    const { rows, pending, isServerCopy } = this.#device
    const entry = await this.#verifyCheckpoint(page.checkpoint)
    const { seq, digest } = readLogPosition(entry)
    const endsInOurLog = rows.some((row) => row.seq === seq && equalBytes(row.digest, digest))
    if (!page.isRestart && !endsInOurLog) {
      throw new SyncFailure('unverified')
    }

    const row = { seq, digest: digest.slice(), previous: undefined, source: toSource(entry) }
    if (this.#membership.roster.isVoid(entry)) {
      return { ...row, update: NO_BYTES }
    }

    // Accepting a checkpoint deletes the rows and pending updates that it contains. If it turned
    // out to be harmful only afterwards, that content would be lost. So we first test it on a
    // scratch Y.Doc, unless we made it ourselves or have nothing to lose.
    const ownUpdate = this.#lastUpload?.update
    const update = await this.#decrypt(connection, seq, entry)
    const hasContentToLose = rows.length + pending.size > 0
    const mustTestUpdate = !isServerCopy && update !== ownUpdate && hasContentToLose
    const isHarmful = mustTestUpdate && mergeLog([update]) === undefined

    return { ...row, update: isHarmful ? NO_BYTES : update }
  }

  async #verifyCheckpoint(bytes: Uint8Array): Promise<LogEntry> {
    const { signatures } = this.#membership
    const entry = await signatures.parse(bytes)
    if (entry.kind !== 'checkpoint' || !(await signatures.verify([entry]))) {
      throw new SyncFailure('unverified')
    }

    return entry
  }

  async #verifyEdits(encoded: readonly Uint8Array[]): Promise<LogEntry[]> {
    const { signatures } = this.#membership
    const entries = await Promise.all(encoded.map((bytes) => signatures.parse(bytes)))
    if (!entries.every(isEdit) || !(await signatures.verify(entries))) {
      throw new SyncFailure('unverified')
    }

    return entries
  }

  /**
   * Decrypts an edit or a checkpoint. Every member treats content that cannot be decrypted or
   * decoded as empty, so such content cannot block the log.
   */
  async #decrypt(connection: LogConnection, seq: number, entry: LogEntry): Promise<Uint8Array> {
    if (this.#device.isRosterOnly) {
      return NO_BYTES
    }

    const lastUpload = this.#lastUpload
    if (lastUpload !== undefined && equalBytes(lastUpload.entryHash, entry.hash)) {
      this.#lastUpload = undefined
      return lastUpload.update
    }

    const { epochs, roster } = this.#membership

    // Use the keys that were current at the version of the member list that the entry names.
    const keys = epochs[roster.epochAt(entry.version)]
    if (keys === undefined) {
      throw new SyncFailure('unverified')
    }

    const sealed = entry.kind === 'edit' ? entry.body : await this.#download(connection, seq, entry)
    const update = await keys.open(isEdit(entry) ? 'edit' : 'checkpoint', sealed)
    if (update === undefined) {
      return NO_BYTES
    }

    const isUsable = this.#device.isServerCopy || decodeUpdate(update) !== undefined
    return isUsable ? update : NO_BYTES
  }

  async #download(connection: LogConnection, seq: number, entry: LogEntry): Promise<Uint8Array> {
    const blob = await connection.download(seq, entry)
    if (!equalBytes(await this.#hash.sha256(blob), readBlobName(entry).hash)) {
      throw new SyncFailure()
    }

    return blob
  }
}
