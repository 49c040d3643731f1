// The edge's side of one document's protocol. document-log.ts passes each socket's frames to
// `receive`. This class keeps the log in log-store.ts, checks access with log-access.ts, and hands
// unstored (*live*) frames to live-relay.ts. It uses no platform APIs, so it also runs in the
// simulator.
//
// The server cannot decrypt anything. It serves the log in pages, checks each new entry's signature
// and its author's role, relays live frames between members, and asks a writer for a checkpoint
// when the log grows long. protocol/documents/README.md specifies the frames and the rules.
//
// The *roster* is the signed list of members, with a *slot* for each. An *envelope* holds the
// document's keys, encrypted for one slot. A *checkpoint* is a snapshot that replaces the log's
// beginning, and a *seq* numbers the log's entries. A *run* is a series of roster entries of which
// only the last is signed.

import { equalBytes, Reader, WireError } from '../../protocol/core/base/bytes.ts'
import { decode, encode, u64 } from '../../protocol/core/base/codec.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { PlatformSuite } from '../../protocol/core/crypto/platform-suite.ts'
import { findQuotaProblem } from '../../protocol/core/edge/budget/quota.ts'
import { isCheckpointDue } from '../../protocol/documents/compaction.ts'
import {
  CATALOGUE_SALT,
  documentId,
  EntrySignatures,
} from '../../protocol/documents/crypto/signatures.ts'
import {
  type EntryKind,
  isEdit,
  KEY_ENVELOPE_BYTES,
  type LogEntry,
  needsSendRight,
  readBlobName,
  readLogPosition,
} from '../../protocol/documents/entry.ts'
import {
  DENIALS,
  type Denial,
  type DocumentFrame,
  documentFrame,
  ENTRY_LIST,
  type LogPage,
  pageFrame,
  parseRead,
  RESULTS,
  type ReadRequest,
  type RequestResult,
  VERSION_PAGE,
} from '../../protocol/documents/frames.ts'
import { BLOB_BYTES_MAX, CHUNK_BYTES, REMOVAL_PAUSE_MS } from '../../protocol/documents/limits.ts'
import type { RosterChange, RosterSlot } from '../../protocol/documents/roster.ts'
import { LiveRelay } from './live-relay.ts'
import { isDenial, LogAccess } from './log-access.ts'
import { type Caller, hasWrongRole, type LogClient, lacksRight } from './log-client.ts'
import {
  envelopeBytes,
  isPrepaidRemoval,
  NEW_DOCUMENT_COST,
  prepaymentFor,
  storageCost,
} from './log-costs.ts'
import { type BlobKind, LogStore, type Rows, storedBytes } from './log-store.ts'
import { addUploadPart, dropUpload, isBlobOf, uploadedParts } from './uploads.ts'

/**
 * The roster entries with which users lock out a thief, or undo what the thief has done. They may
 * be paid from a reserve, so that they still work when the normal storage budget is used up.
 */
const RESERVE_KINDS: readonly EntryKind[] = ['remove', 'leave', 'replace', 'delete', 'undelete']

/**
 * The value of `unreadSeq` (see `#append`) if the client is only uploading an entry that was made
 * earlier. We then do not check how much of the log the client has read.
 */
const NO_READ_CHECK = 0

export interface LogServerOptions {
  readonly rows: Rows
  readonly suite: PlatformSuite
  readonly bytesMax: number
  readonly checkpointEntries: number
  nowMs(): number
  /** Called whenever a member reads or changes the document. */
  used(client: LogClient): void
  /** Called when a member's socket first catches up, just before it is sent the last page. */
  welcome?(client: LogClient): void
}

export class LogServer {
  readonly clients = new Set<LogClient>()
  readonly log: LogStore
  readonly #options: LogServerOptions
  readonly #access: LogAccess
  readonly #live: LiveRelay
  readonly #requests = new SerialQueue()
  /**
   * Edits are rejected until this time, so that a writer cannot block its own removal by appending
   * constantly.
   */
  #pausedUntilMs = 0
  /**
   * Writers' checkpoints are rejected until this time. An admin must read the whole log to remove a
   * writer, who could otherwise keep replacing the checkpoint that the admin is downloading.
   */
  #adminReadsUntilMs = 0

  constructor(options: LogServerOptions) {
    this.#options = options
    this.log = new LogStore(options.rows)
    this.#access = new LogAccess(this.log, options)
    this.#live = new LiveRelay(this.clients, this.#access)
  }

  /**
   * Relays live frames immediately. Requests are queued, because verifying them is asynchronous.
   */
  receive(client: LogClient, frame: DocumentFrame): Promise<void> | undefined {
    if (frame.kind === 'edit' || frame.kind === 'presence') {
      this.#live.relay(client, frame)
      return undefined
    }

    return this.#requests.run(async () => {
      try {
        if (this.clients.has(client)) {
          await this.#handleRequest(client, frame)
        }
      } catch (error) {
        if (!(error instanceof WireError)) {
          throw error
        }

        client.close('malformed')
      }
    })
  }

  remove(client: LogClient): void {
    this.clients.delete(client)
    dropUpload(client)
    this.#live.remove(client)
  }

  /** True once a deleted document can no longer be undeleted. */
  get isPastUndeleting(): boolean {
    return this.#options.nowMs() >= (this.log.erasesAtMs ?? Number.POSITIVE_INFINITY)
  }

  /** Erases the content if the document was deleted a week ago. Resolves to the bytes freed. */
  eraseIfDue(): Promise<number> {
    return this.#requests.run(async () =>
      this.isPastUndeleting && this.log.head.seq > 0 ? this.log.deleteContent() : 0,
    )
  }

  /** Checks write access for a request that has no socket, such as an attachment's upload. */
  isWriter(accessKey: Uint8Array, caller: Caller): Promise<boolean> {
    return this.#access.isWriter(accessKey, caller)
  }

  /** Call this when a client's rights or claims have changed. */
  reviewAccess(client: LogClient): void {
    const slot = this.#access.findMember(client)
    if (slot !== undefined && hasWrongRole(client, slot)) {
      this.#deny(client, 'wrong-role')
      return
    }

    if (!client.record.isPresent) {
      return
    }

    if (lacksRight(client, 'presence')) {
      this.#live.endPresence(client)
    }

    // The socket joins anew, so that it still gets live frames, and is shown with its new access.
    this.#live.beginPresence(client)
  }

  async #handleRequest(client: LogClient, { kind, number, payload }: DocumentFrame): Promise<void> {
    const respond = (result: RequestResult, bytes?: Uint8Array) =>
      client.send(documentFrame('result', RESULTS.indexOf(result), bytes))

    const isWrite = kind === 'append' || kind === 'appendRun'
    if (isWrite && (await client.confirmAccess?.()) === false) {
      return
    }

    switch (kind) {
      case 'read':
        return this.#read(client, parseRead(payload))

      case 'append':
        return respond(await this.#append(client, payload, number).catch(asQuotaResult))

      case 'barrier':
        return respond('ok')

      case 'upload':
        if (!this.#access.mayWrite(client)) {
          return respond('not-allowed')
        }

        return respond(addUploadPart(client, number, payload))

      case 'appendRun':
        return respond(await this.#appendRun(client, payload).catch(asQuotaResult))

      case 'download':
      case 'downloadCheckpoint': {
        const blobKind = kind === 'download' ? 'largeEdit' : 'checkpoint'
        const part = this.#download(client, blobKind, number, new Reader(payload).u32())
        return respond(part ? 'ok' : 'stale', part)
      }

      case 'readVersion': {
        if (!this.#access.isAdmin(client)) {
          return respond('not-allowed')
        }

        const page = this.log.versionPage(decode(u64, payload), number)
        return respond('ok', page && encode(VERSION_PAGE, page))
      }

      default:
        return client.close('unexpected')
    }
  }

  /** Takes a socket's access away and tells it why. It stays open, so it can try another key. */
  #deny(client: LogClient, denial: Denial): void {
    this.#live.endPresence(client)

    client.record.slot = undefined
    client.record.isCurrent = false
    client.save()

    const reason = Uint8Array.of(DENIALS.indexOf(denial))
    client.send(documentFrame('denied', this.log.roster.version, reason))
  }

  // ---- reading ----------------------------------------------------------------------------------

  /**
   * Authenticates the socket, and sends it the next page. With the last page, a member starts to
   * receive new entries and live frames.
   */
  async #read(client: LogClient, request: ReadRequest): Promise<void> {
    const { record } = client
    const slot = await this.#access.authenticate(request.accessKey, client, record.slot)

    if (!this.clients.has(client)) {
      return
    }

    if (isDenial(slot)) {
      return this.#deny(client, slot)
    }

    if (hasWrongRole(client, slot)) {
      return this.#deny(client, 'wrong-role')
    }

    const page = this.#nextPage(request, slot)
    const isMember = this.#access.hasContentFor(slot)
    record.slot = slot.number
    record.isCurrent = isMember && page.isLast

    if (record.isCurrent && !record.isPresent) {
      this.#options.welcome?.(client)
    }

    client.send(pageFrame(page))

    if (!isMember) {
      this.#live.endPresence(client)
    } else if (page.isLast && !record.isPresent) {
      this.#live.beginPresence(client)
      this.#requestCheckpointIfDue(client)
    }

    client.save()

    if (isMember) {
      this.#options.used(client)
    }

    if (this.#access.isAdmin(client)) {
      this.log.recordAdminVisit(this.#options.nowMs())
      if (page.checkpoint.length > 0 || !page.isLast) {
        this.#pauseWritersCheckpoints()
      }
    }
  }

  /**
   * Builds the next page, starting with the roster. The holder of an invitation can read only the
   * roster, and must join to see the content.
   */
  #nextPage(request: ReadRequest, slot: RosterSlot): LogPage {
    const { log } = this
    const roster = log.rosterAfter(request.version)
    const hasMoreRoster = request.version + roster.length < log.roster.version
    if (hasMoreRoster || !this.#access.hasContentFor(slot)) {
      return this.#pageWith({ roster, after: request.seq })
    }

    // A client whose position is not in this log has to start again from the checkpoint.
    const base = log.checkpoint.seq
    const isRestart = request.base > base || !log.has(request)
    const after = isRestart ? base : request.seq
    const checkpoint = isRestart || request.base < base ? log.checkpoint.entry : NO_BYTES
    const entries = log.entriesAfter(after)
    const isLast = after + entries.length === log.head.seq

    return this.#pageWith({ roster, checkpoint, entries, after, isRestart, isLast })
  }

  #pageWith(fields: Partial<LogPage>): LogPage {
    const { roster, head } = this.log
    const empty = {
      isLast: false,
      isRestart: false,
      ...(this.isPastUndeleting && { isFinal: true }),
      roster: [],
      checkpoint: NO_BYTES,
      entries: [],
      after: head.seq,
    }

    return {
      ...empty,
      version: roster.version,
      rosterHash: roster.hashAt(roster.version),
      completeVersion: roster.completeVersion,
      ...fields,
    }
  }

  #download(client: LogClient, kind: BlobKind, seq: number, index: number): Uint8Array | undefined {
    const { log } = this
    if (this.#access.isAdmin(client)) {
      this.#pauseWritersCheckpoints()
      return log.blobPart(kind, seq, index)
    }

    // Only admins may read the blobs of the backups.
    const isCurrent = kind === 'checkpoint' ? seq === log.checkpoint.seq : seq > log.checkpoint.seq
    return isCurrent && this.#access.findMember(client) ? log.blobPart(kind, seq, index) : undefined
  }

  #pauseWritersCheckpoints(): void {
    this.#adminReadsUntilMs = this.#options.nowMs() + REMOVAL_PAUSE_MS
  }

  /** Makes clients read again, by sending them an empty page that is not marked as the last one. */
  #announceChange(): void {
    const frame = pageFrame(this.#pageWith({}))
    for (const client of this.clients) {
      if (!client.record.isCurrent) {
        continue
      }

      client.record.isCurrent = false
      client.save()
      client.send(frame)
    }
  }

  // ---- edits and checkpoints --------------------------------------------------------------------

  /**
   * Checks and stores one entry of any kind. With a roster entry, `unreadSeq` is the first seq that
   * its author has not read, or `NO_READ_CHECK`.
   */
  async #append(client: LogClient, bytes: Uint8Array, unreadSeq: number): Promise<RequestResult> {
    const signatures = new EntrySignatures(this.#options.suite, client.record.id, this.log.roster)
    const parts = uploadedParts(client)
    const entry = await signatures.parse(bytes)

    // Any entry but a small edit consumes the parts that the client has uploaded. A small edit must
    // leave them alone, because a client keeps editing while it uploads a checkpoint.
    if (entry.kind !== 'edit') {
      dropUpload(client)
    }

    if (!isEdit(entry) && entry.kind !== 'checkpoint') {
      return this.#changeRoster(client, [entry], signatures, unreadSeq)
    }

    const { log } = this
    const { bytesMax, nowMs } = this.#options

    if (entry.version !== log.roster.version) {
      return 'stale'
    }

    const isOwn = entry.signer === client.record.slot && (await signatures.verify([entry]))
    if (!isOwn || !this.#access.mayWrite(client) || entry.body.length > CHUNK_BYTES) {
      return 'not-allowed'
    }

    if (nowMs() < this.#pausedUntilMs) {
      return 'stale'
    }

    if (entry.kind === 'checkpoint') {
      return this.#compact(client, entry, parts)
    }

    // A checkpoint can be replaced only after another entry has followed it. We therefore leave the
    // checkpoint's size out when we check that first entry against the limit. Otherwise a writer
    // could block the document for good with one checkpoint that fills it.
    const usedBytes = log.size.tailEntries === 0 ? log.rosterBytes : log.bytes
    if (usedBytes + storedBytes([entry]) > bytesMax) {
      this.#requestCheckpoint(client)
      return 'over-quota'
    }

    const isLarge = entry.kind === 'largeEdit'
    if (isLarge && !(await isBlobOf(this.#options.suite, entry, parts))) {
      return 'needs-blob'
    }

    const blobParts = isLarge ? parts : []
    await client.pay?.(storageCost([entry], blobParts))

    // Build the page before the append, because its `after` field must name the previous head.
    const frame = pageFrame(this.#pageWith({ isLast: true, entries: [bytes] }))
    const position = await signatures.advance(log.head, entry)
    log.append(entry, position, blobParts, nowMs())

    for (const other of this.clients) {
      if (other.record.isCurrent) {
        other.send(frame)
      }
    }

    this.#requestCheckpointIfDue(client)
    this.#options.used(client)
    return 'ok'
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
    const { log } = this
    const position = readLogPosition(entry)
    if (!this.#mayCompact(client) || position.seq <= log.checkpoint.seq || !log.has(position)) {
      return 'stale'
    }

    if (readBlobName(entry).length > Math.min(BLOB_BYTES_MAX, this.#options.bytesMax)) {
      return 'over-quota'
    }

    if (!(await isBlobOf(this.#options.suite, entry, parts))) {
      return 'needs-blob'
    }

    await client.pay?.(storageCost([entry], parts))

    const freedBytes = log.compact(entry, parts, this.#options.nowMs())
    if (freedBytes > 0) {
      client.release?.(freedBytes)
    }

    this.#announceChange()
    this.#options.used(client)
    return 'ok'
  }

  /**
   * Asks this client for a checkpoint if the log has grown long. Until one arrives, we ask every
   * writer that connects or appends, so a writer that ignores the request delays nothing.
   */
  #requestCheckpointIfDue(client: LogClient): void {
    if (isCheckpointDue(this.log.size, this.#options.checkpointEntries)) {
      this.#requestCheckpoint(client)
    }
  }

  #requestCheckpoint(client: LogClient): void {
    if (this.log.size.tailEntries > 0 && this.#mayCompact(client)) {
      client.send(documentFrame('checkpointWanted', this.log.checkpoint.seq))
    }
  }

  #mayCompact(client: LogClient): boolean {
    const isAdminReading = this.#options.nowMs() < this.#adminReadsUntilMs
    return this.#access.mayWrite(client) && (this.#access.isAdmin(client) || !isAdminReading)
  }

  // ---- the roster -------------------------------------------------------------------------------

  async #appendRun(client: LogClient, payload: Uint8Array): Promise<RequestResult> {
    const signatures = new EntrySignatures(this.#options.suite, client.record.id, this.log.roster)
    const encoded = decode(ENTRY_LIST, payload)
    const run = await Promise.all(encoded.map((bytes) => signatures.parse(bytes)))

    return this.#changeRoster(client, run, signatures, NO_READ_CHECK)
  }

  /**
   * Appends a run of roster entries. Any socket may upload a validly signed run, because an edge
   * that has lost its data does not know who the members are.
   */
  async #changeRoster(
    client: LogClient,
    run: readonly LogEntry[],
    signatures: EntrySignatures,
    unreadSeq: number,
  ): Promise<RequestResult> {
    const { log } = this
    const [entry, ...following] = run
    if (entry === undefined) {
      return 'not-allowed'
    }

    // An entry that is not the next one is useful only if it brings envelopes that we lack.
    if (entry.version !== log.roster.version) {
      return this.#addMissingEnvelopes(client, entry, signatures)
    }

    const { kind } = entry
    const change = await signatures.verifyChange(entry, run)
    if (change === undefined || !(await this.#mayUploadEntry(client, entry))) {
      return 'not-allowed'
    }

    const { bytesMax, nowMs } = this.#options

    // A removal lists the removed member's entries that stay valid, so its author must have read
    // the checkpoint and the whole log. If it has not, we pause edits so that it can catch up.
    const hasUnreadChanges = unreadSeq <= log.head.seq || !client.record.isCurrent
    const isBehind = unreadSeq !== NO_READ_CHECK && hasUnreadChanges
    if (kind === 'remove' && isBehind) {
      this.#pausedUntilMs = nowMs() + REMOVAL_PAUSE_MS
      return 'stale'
    }

    // A writer must not be able to block its own removal by filling the log. So only `create`,
    // `invite` and `add` count the whole log against the limit. Other entries count half the
    // roster's size, which lets the roster grow to about twice the limit. `undelete` is exempt.
    const isOptional = kind === 'create' || kind === 'invite' || kind === 'add'
    const usedBytes = isOptional ? log.bytes : log.rosterBytes / 2
    if (kind !== 'undelete' && usedBytes + storedBytes(run) > bytesMax) {
      return 'over-quota'
    }

    const isPrepaid = run.length === 1 && isPrepaidRemoval(log, entry, change)
    if (!isPrepaid) {
      await this.#payForRun(client, run, change)
    }

    // The device may have been removed while we were verifying and paying.
    const hasAccess = await client.confirmAccess?.()
    if (hasAccess === false) {
      return 'not-allowed'
    }

    if (kind === 'create') {
      client.record.hasCreated = true
      client.save()
    }

    this.#applyChange(client, entry, change, isPrepaid ? 0 : envelopeBytes(entry))

    for (const next of following) {
      const nextChange = await signatures.verifyChange(next, run)
      if (nextChange === undefined) {
        return 'not-allowed'
      }

      this.#applyChange(client, next, nextChange, envelopeBytes(next))
    }

    return 'ok'
  }

  /** Charges for a run of roster entries. Demotions and `RESERVE_KINDS` may use the reserve. */
  #payForRun(client: LogClient, run: readonly LogEntry[], change: RosterChange) {
    const extra = run[0]?.kind === 'create' ? NEW_DOCUMENT_COST : prepaymentFor(run)
    const isDemotion = run.length === 1 && change.added?.isDemoted === true
    const mayUseReserve = isDemotion || run.every(({ kind }) => RESERVE_KINDS.includes(kind))

    return client.pay?.(storageCost(run, [], extra), { mayUseReserve })
  }

  /** Applies the rules for a roster entry that depend on the socket or on the time. */
  async #mayUploadEntry(client: LogClient, entry: LogEntry): Promise<boolean> {
    const { roster } = this.log
    const signer = roster.signerOf(entry)

    if (needsSendRight(entry) && lacksRight(client, 'send')) {
      return false
    }

    // Admins are exempt from the expiry check, because after a restore from backup they may have to
    // upload a join whose invitation has since expired.
    if (entry.kind === 'join' && !this.#access.isAdmin(client) && this.#access.hasExpired(signer)) {
      return false
    }

    if (entry.kind === 'undelete' && this.isPastUndeleting) {
      return false
    }

    if (entry.kind === 'delete' && (await this.#isCatalogue(client))) {
      return false
    }

    // A key is *exposed* if a thief may have it. Honest members upload each other's entries, and
    // would do so for a thief's too, so it is not enough to check the uploader. We refuse any entry
    // signed with an exposed key, unless this socket is restoring a lost document.
    if (signer === undefined || client.record.hasCreated) {
      return true
    }

    const standing = await this.#access.standingOf(signer, client)
    return standing !== 'exposed'
  }

  /**
   * The catalogue is the document that lists a user's other documents. The user finds deleted ones
   * there, so it must not be deleted itself.
   */
  async #isCatalogue({ record }: LogClient): Promise<boolean> {
    const creator = this.log.roster.slots[0]?.id ?? NO_BYTES
    const id = await documentId(this.#options.suite.hash, creator, CATALOGUE_SALT)
    return equalBytes(id, record.id)
  }

  async #addMissingEnvelopes(
    client: LogClient,
    entry: LogEntry,
    signatures: EntrySignatures,
  ): Promise<RequestResult> {
    if (!(await signatures.bringsEnvelopes(entry))) {
      return 'stale'
    }

    await client.pay?.(storageCost([entry], []))
    this.log.addEnvelopes(entry, this.#options.nowMs())
    this.#announceChange()

    return 'ok'
  }

  #applyChange(
    client: LogClient,
    entry: LogEntry,
    change: RosterChange,
    paidEnvelopeBytes: number,
  ): void {
    const { log } = this

    // A removal replaces the members' envelopes. The bytes of the old ones are credited to the
    // budget only as far as the new ones were paid for. This includes new envelopes that the entry
    // should have brought but left out, or the next free removal could add them unpaid.
    const dueEnvelopeBytes = (change.rotation?.envelopes.size ?? 0) * KEY_ENVELOPE_BYTES
    const unpaidBytes = Math.max(0, dueEnvelopeBytes - paidEnvelopeBytes)
    const freedBytes = log.changeRoster(entry, change, this.#options.nowMs()) - unpaidBytes
    if (freedBytes > 0) {
      client.release?.(freedBytes)
    }

    this.#pausedUntilMs = 0
    this.#reassignSockets(change.ended ?? [])
    this.#announceChange()
    this.#options.used(client)
  }

  /** Denies the sockets of removed members. A member whose role has changed keeps its sockets. */
  #reassignSockets(endedSlots: readonly RosterSlot[]): void {
    for (const client of this.clients) {
      const ended = endedSlots.find(({ number }) => number === client.record.slot)
      if (ended === undefined || ended.invitation !== undefined) {
        continue
      }

      client.record.slot = this.log.roster.find(ended.id)?.number

      if (client.record.slot === undefined) {
        this.#deny(client, this.#access.explainDenial(ended))
      } else {
        client.save()
      }
    }
  }
}

/** Turns a quota error into a result for the client, and throws any other error again. */
function asQuotaResult(error: unknown): RequestResult {
  if (findQuotaProblem(error) === undefined) {
    throw error
  }

  return 'quota'
}
