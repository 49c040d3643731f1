// Checks and stores the edits and checkpoints that writers append to a document's log, for
// log-server.ts. The edge cannot decrypt them, so it checks only the author and the size.
//
// A *checkpoint* is a snapshot that replaces the log's beginning. A *blob* is content too large for
// an entry, which the client uploads in parts beforehand. The *roster* lists the members, each in a
// numbered slot.
//
// The caller runs one append at a time, so the log does not change across an `await`. The result
// `stale` tells a client to try again later, because it is behind or writing is paused. If the
// client's storage budget is used up, `pay` throws, and the caller answers `quota`.

import type { PlatformSuite } from '../../protocol/core/crypto/platform-suite.ts'
import { isCheckpointDue } from '../../protocol/documents/compaction.ts'
import type { EntrySignatures } from '../../protocol/documents/crypto/signatures.ts'
import type { LogEntry } from '../../protocol/documents/entry.ts'
import { readBlobName, readLogPosition } from '../../protocol/documents/entry-bodies.ts'
import { documentFrame, type RequestResult } from '../../protocol/documents/frames.ts'
import { BLOB_BYTES_MAX, CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import type { WritePauses } from '../../protocol/documents/write-pauses.ts'
import { storedBytes } from './entry-rows.ts'
import type { LogAccess } from './log-access.ts'
import type { LogClient } from './log-client.ts'
import { storageCost } from './log-costs.ts'
import type { LogFeed } from './log-feed.ts'
import type { LogStore } from './log-store.ts'
import { matchesBlobName } from './uploads.ts'

export interface ReceivedEntry {
  readonly entry: LogEntry
  /** The entry as it arrived. */
  readonly bytes: Uint8Array
  /** The parts of a blob that the client had uploaded by then. */
  readonly parts: readonly Uint8Array[]
}

interface Options {
  readonly log: LogStore
  readonly access: LogAccess
  readonly feed: LogFeed
  readonly pauses: WritePauses
  readonly suite: PlatformSuite
  readonly bytesMax: number
  /** The number of entries at which a checkpoint is due. */
  readonly checkpointEntries: number
  nowMs(): number
  /** Called after each change that a client has made. */
  onUse(client: LogClient): void
  onStore(client: LogClient, entry: LogEntry): void
}

export class LogAppender {
  readonly #options: Options
  readonly #log: LogStore
  readonly #access: LogAccess

  constructor(options: Options) {
    this.#options = options
    this.#log = options.log
    this.#access = options.access
  }

  async append(
    client: LogClient,
    { entry, bytes, parts }: ReceivedEntry,
    signatures: EntrySignatures,
  ): Promise<RequestResult> {
    const log = this.#log
    const { feed, pauses, nowMs } = this.#options

    const hasSeenWholeRoster = entry.version === log.roster.version
    if (!hasSeenWholeRoster) {
      return 'stale'
    }

    const isSignedByCaller =
      entry.signer === client.record.slot && (await signatures.verifyLogEntries([entry]))
    if (!isSignedByCaller || !this.#access.mayWrite(client) || entry.body.length > CHUNK_BYTES) {
      return 'not-allowed'
    }

    // An admin must have read the whole log to remove a member, so writers are briefly held back.
    if (pauses.isAppendingPaused(nowMs())) {
      return 'stale'
    }

    if (entry.kind === 'checkpoint') {
      return this.#compact(client, entry, parts)
    }

    if (!this.#fits(entry)) {
      this.#requestCheckpoint(client)
      return 'too-large'
    }

    const isLarge = entry.kind === 'largeEdit'
    if (isLarge && !(await matchesBlobName(this.#options.suite, entry, parts))) {
      return 'needs-blob'
    }

    const blobParts = isLarge ? parts : []
    await client.budget.pay(storageCost([entry], { partCount: blobParts.length }))

    const frame = feed.newEntryFrame(bytes, { after: log.head.seq })
    const position = await signatures.positionAfter(log.head, entry)
    log.append(entry, position, blobParts, nowMs())
    this.#options.onStore(client, entry)
    feed.push(frame)

    this.requestCheckpointIfDue(client)
    this.#options.onUse(client)
    return 'ok'
  }

  /**
   * A checkpoint can be replaced only after another entry has followed it. We therefore leave the
   * checkpoint's size out when we check that first entry against the limit. Otherwise a writer
   * could block the document for good with one checkpoint that fills it.
   */
  #fits(entry: LogEntry): boolean {
    const { bytes, size, head, checkpoint } = this.#log
    const isFirstAfterCheckpoint = head.seq === checkpoint.seq
    const usedBytes = isFirstAfterCheckpoint ? bytes - size.checkpointBytes : bytes

    return usedBytes + storedBytes([entry]) <= this.#options.bytesMax
  }

  /**
   * Replaces the log's beginning with a checkpoint, which must end at a later position of this log
   * than the last one did.
   */
  async #compact(
    client: LogClient,
    entry: LogEntry,
    parts: readonly Uint8Array[],
  ): Promise<RequestResult> {
    const log = this.#log
    const position = readLogPosition(entry)
    if (!this.#mayCompact(client) || position.seq <= log.checkpoint.seq || !log.has(position)) {
      return 'stale'
    }

    const { length: blobBytes } = readBlobName(entry)
    if (blobBytes > Math.min(BLOB_BYTES_MAX, this.#options.bytesMax)) {
      return 'too-large'
    }

    if (!(await matchesBlobName(this.#options.suite, entry, parts))) {
      return 'needs-blob'
    }

    await client.budget.pay(storageCost([entry], { partCount: parts.length }))

    const freedBytes = log.compact(entry, parts, this.#options.nowMs())
    this.#options.onStore(client, entry)

    if (freedBytes > 0) {
      client.budget.refund(freedBytes)
    }

    this.#options.feed.announceChange()
    this.#options.onUse(client)
    return 'ok'
  }

  /**
   * Asks this client for a checkpoint if the log has grown long. Until one arrives, we ask every
   * writer that connects or appends, so a writer that ignores the request delays nothing.
   */
  requestCheckpointIfDue(client: LogClient): void {
    if (isCheckpointDue(this.#log.size, this.#options.checkpointEntries)) {
      this.#requestCheckpoint(client)
    }
  }

  #requestCheckpoint(client: LogClient): void {
    const hasNewEntries = this.#log.head.seq > this.#log.checkpoint.seq
    if (hasNewEntries && this.#mayCompact(client)) {
      client.send(documentFrame('checkpointWanted', this.#log.checkpoint.seq))
    }
  }

  /**
   * While an admin is downloading the log, only admins may replace its checkpoint. Otherwise a
   * malicious writer could make the admin start over forever, and so avoid being removed.
   */
  #mayCompact(client: LogClient): boolean {
    const isAdminReading = this.#options.pauses.isAdminReading(this.#options.nowMs())
    return this.#access.mayWrite(client) && (this.#access.isAdmin(client) || !isAdminReading)
  }
}
