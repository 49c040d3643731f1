// The edge's side of one document. It uses no platform APIs, so it also runs in the simulator.
//
// The server cannot decrypt anything. It serves the log in pages, checks each new entry's signature
// and its author's role, relays live frames between members, and asks a writer for a checkpoint
// when the log grows long. protocol/documents/README.md specifies the frames and the rules.

import { equalBytes, Reader, WireError } from '../../protocol/core/base/bytes.ts'
import { decode, encode, u64 } from '../../protocol/core/base/codec.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { PlatformSuite } from '../../protocol/core/crypto/platform-suite.ts'
import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import type { Amount } from '../../protocol/core/edge/budget/machine.ts'
import { quotaProblemOf } from '../../protocol/core/edge/budget/quota.ts'
import { DENIED, type RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { isCheckpointDue } from '../../protocol/documents/compaction.ts'
import {
  CATALOGUE_SALT,
  documentId,
  EntrySignatures,
} from '../../protocol/documents/crypto/signatures.ts'
import {
  blobOf,
  type EntryKind,
  isEdit,
  KEY_ENVELOPE_BYTES,
  type LogEntry,
  needsSendRight,
  positionOf,
} from '../../protocol/documents/entry.ts'
import {
  DENIALS,
  type Denial,
  type DocumentFrame,
  documentFrame,
  ENTRY_LIST,
  encodeSender,
  type LogPage,
  pageFrame,
  parseRead,
  RELAYED_PRESENCE,
  RESULTS,
  type ReadRequest,
  type RequestResult,
  type Sender,
  VERSION_PAGE,
} from '../../protocol/documents/frames.ts'
import {
  BLOB_BYTES_MAX,
  CHUNK_BYTES,
  INVITATION_LIFETIME_MS,
  LIVE_BYTES_MAX,
  REMOVAL_PAUSE_MS,
} from '../../protocol/documents/limits.ts'
import type { RosterChange, RosterSlot } from '../../protocol/documents/roster.ts'
import {
  envelopeBytes,
  isPrepaidRemoval,
  NEW_DOCUMENT_COST,
  prepaymentFor,
  storageCost,
} from './log-costs.ts'
import { type BlobKind, LogStore, type Rows, storedBytes } from './log-store.ts'

/** The roster entries with which users shut a thief out, or undo what it has done. */
const RESERVE_KINDS: readonly EntryKind[] = ['remove', 'leave', 'replace', 'delete', 'undelete']

/** The state of a socket that survives hibernation. */
export interface SocketRecord {
  readonly address: number
  /** The document's id. */
  readonly id: Uint8Array
  /** The socket's slot in the roster, after a valid `read`. */
  slot?: number | undefined
  /** True while the socket has read the whole log. New entries are pushed to such sockets. */
  isCurrent?: boolean
  /**
   * True once the socket has caught up for the first time. Live frames are relayed to such sockets.
   */
  isPresent?: boolean
  /** True if this socket has uploaded the first entry, and so may be restoring lost data. */
  hasCreated?: boolean
}

/**
 * How an identity's key relates to a socket's user. It is `foreign` if it belongs to another user,
 * and `exposed` if that user has also removed a device that has it, or has replaced it.
 */
export type KeyStanding = 'usable' | 'foreign' | 'exposed'

export interface LogClient {
  readonly record: SocketRecord
  /** Rights that the user lacks on a closed edge. */
  denied(): number
  send(frame: Uint8Array): void
  save(): void
  close(refusal: RefusalCode): void
  /** Charges a write to the client's storage budget. Rejects if the budget is used up. */
  pay?(amount: Amount, options?: { readonly mayUseReserve: boolean }): Promise<void>
  /** Resolves to false, and closes the socket, if its user may have lost access. */
  confirmAccess?(): Promise<boolean>
  standingOf?(id: Uint8Array): Promise<KeyStanding>
  payer?(): Payer
  /** The peer id that the socket's pass proves. */
  peer?(): Uint8Array | undefined
  /** The peer and the user that the other members see. */
  sender(): Sender
  /** Credits the storage budget with the bytes that a checkpoint or a removal has freed. */
  release?(bytes: number): void
}

type Caller = Pick<LogClient, 'peer' | 'standingOf'>

export interface LogServerOptions {
  readonly rows: Rows
  readonly suite: PlatformSuite
  readonly bytesMax: number
  readonly checkpointEntries: number
  nowMs(): number
  /** Called whenever a member reads or changes the document. */
  used(client: LogClient): void
  /** Called before a member's socket receives its first last page. */
  welcome?(client: LogClient): void
}

/**
 * Encryption overhead allowed for in a live frame: the nonce, the tag, the MAC and the signature.
 */
const SEAL_BYTES = 128
/**
 * Maximum number of uploaded parts held in memory, which is enough for two blobs of the maximum
 * size. Above this limit, the upload that has been idle longest is dropped.
 */
const UPLOAD_PARTS_MAX = (2 * BLOB_BYTES_MAX) / CHUNK_BYTES
/**
 * Uploads in progress. The map is global because all documents in an isolate share its memory
 * limit.
 */
const uploads = new Map<LogClient, Uint8Array[]>()

function dropOldestUploads(): void {
  let partCount = [...uploads.values()].flat().length

  for (const [client, parts] of uploads) {
    if (partCount <= UPLOAD_PARTS_MAX) {
      break
    }

    uploads.delete(client)
    partCount -= parts.length
  }
}

export class LogServer {
  readonly clients = new Set<LogClient>()
  readonly log: LogStore
  readonly #options: LogServerOptions
  readonly #requests = new SerialQueue()
  /** The sockets whose Sender all others know. After hibernation, we simply send it again. */
  readonly #introduced = new Set<LogClient>()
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
  }

  /**
   * Relays live frames immediately. Requests are queued, because verifying them is asynchronous.
   */
  receive(client: LogClient, frame: DocumentFrame): Promise<void> | undefined {
    if (frame.kind === 'edit' || frame.kind === 'presence') {
      this.#relay(client, frame)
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
    this.#introduced.delete(client)
    uploads.delete(client)
    this.#endPresence(client)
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

  /** Call this when a client's rights or claims have changed. */
  reviewAccess(client: LogClient): void {
    const slot = this.#findMember(client)
    if (slot !== undefined && hasWrongRole(client, slot)) {
      this.#deny(client, 'wrong-role')
      return
    }

    if (!client.record.isPresent) {
      return
    }

    if (lacksRight(client, 'presence')) {
      this.#endPresence(client)
    }

    // The socket joins anew, so that it still gets live frames, and is shown with its new access.
    this.#beginPresence(client)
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
        return respond(this.#upload(client, number, payload))

      case 'appendRun':
        return respond(await this.#appendRun(client, payload).catch(asQuotaResult))

      case 'download':
      case 'downloadCheckpoint': {
        const blobKind = kind === 'download' ? 'largeEdit' : 'checkpoint'
        const part = this.#download(client, blobKind, number, new Reader(payload).u32())
        return respond(part ? 'ok' : 'stale', part)
      }

      case 'readVersion': {
        if (!this.#isAdmin(client)) {
          return respond('not-allowed')
        }

        const page = this.log.versionPage(decode(u64, payload), number)
        return respond('ok', page && encode(VERSION_PAGE, page))
      }

      default:
        return client.close('unexpected')
    }
  }

  // ---- access -----------------------------------------------------------------------------------

  /**
   * Finds the member or invitation that an access key belongs to, or the slot that an admin has
   * added for the caller's peer id.
   */
  async findSlot(accessKey: Uint8Array, peer: Uint8Array = NO_BYTES): Promise<RosterSlot | Denial> {
    const hash = await this.#options.suite.hash.sha256(accessKey)
    const { slots, version } = this.log.roster
    const own = slots.filter(
      (slot) => equalBytes(slot.accessHash, hash) || (slot.isAdded && equalBytes(slot.id, peer)),
    )

    const current = own.findLast((slot) => slot.until > version && !this.#hasExpired(slot))
    return current ?? this.#explainDenial(own.at(-1))
  }

  /** For requests that do not come over a socket. */
  async isWriter(accessKey: Uint8Array, caller: Caller): Promise<boolean> {
    const slot = await this.#authenticate(accessKey, caller)
    return typeof slot === 'object' && this.#hasContentFor(slot) && slot.role !== 'read'
  }

  /**
   * A removed device still has its user's keys, and its thief may have an account of its own. So on
   * a closed edge, a member's keys work only with a token of that member's user.
   */
  async #authenticate(
    accessKey: Uint8Array,
    caller: Caller,
    checkedSlot?: number,
  ): Promise<RosterSlot | Denial> {
    const slot = await this.findSlot(accessKey, caller.peer?.())
    if (typeof slot !== 'object' || slot.number === checkedSlot) {
      return slot
    }

    const standing = await this.#standingOf(slot, caller)
    return standing === 'usable' ? slot : 'unknown'
  }

  async #standingOf(slot: RosterSlot, caller: Caller): Promise<KeyStanding> {
    const isPassword = slot.number === 0 && slot.role !== 'admin'
    const isIdentity = !isPassword && !slot.isGroup && slot.invitation === undefined
    if (!isIdentity || equalBytes(slot.id, caller.peer?.() ?? NO_BYTES)) {
      return 'usable'
    }

    const standing = await caller.standingOf?.(slot.id)
    return standing ?? 'usable'
  }

  #explainDenial(ended: RosterSlot | undefined): Denial {
    if (ended === undefined) {
      return 'unknown'
    }

    return this.log.roster.successorOf(ended) ? 'replaced' : 'removed'
  }

  #deny(client: LogClient, denial: Denial): void {
    this.#endPresence(client)

    client.record.slot = undefined
    client.record.isCurrent = false
    client.save()

    const reason = Uint8Array.of(DENIALS.indexOf(denial))
    client.send(documentFrame('denied', this.log.roster.version, reason))
  }

  #findMember({ record }: LogClient): RosterSlot | undefined {
    const slot = record.slot === undefined ? undefined : this.log.roster.slots[record.slot]
    return slot && this.#hasContentFor(slot) ? slot : undefined
  }

  /** The holder of an invitation sees no content, and nobody sees that of a deleted document. */
  #hasContentFor({ invitation }: RosterSlot): boolean {
    return invitation === undefined && !this.log.roster.isDeleted
  }

  #isAdmin(client: LogClient): boolean {
    return this.#findMember(client)?.role === 'admin'
  }

  #mayWrite(client: LogClient): boolean {
    const role = this.#findMember(client)?.role ?? 'read'
    return role !== 'read' && !lacksRight(client, 'send')
  }

  #hasExpired(slot: RosterSlot | undefined): boolean {
    if (slot?.invitation === undefined) {
      return false
    }

    return this.#options.nowMs() > this.log.storedAtMs(slot.since) + INVITATION_LIFETIME_MS
  }

  // ---- reading ----------------------------------------------------------------------------------

  async #read(client: LogClient, request: ReadRequest): Promise<void> {
    const { record } = client
    const slot = await this.#authenticate(request.accessKey, client, record.slot)

    if (!this.clients.has(client)) {
      return
    }

    if (typeof slot !== 'object') {
      return this.#deny(client, slot)
    }

    if (hasWrongRole(client, slot)) {
      return this.#deny(client, 'wrong-role')
    }

    const page = this.#nextPage(request, slot)
    const isMember = this.#hasContentFor(slot)
    record.slot = slot.number
    record.isCurrent = isMember && page.isLast

    if (record.isCurrent && !record.isPresent) {
      this.#options.welcome?.(client)
    }

    client.send(pageFrame(page))

    if (!isMember) {
      this.#endPresence(client)
    } else if (page.isLast && !record.isPresent) {
      this.#beginPresence(client)
      this.#requestCheckpointIfDue(client)
    }

    client.save()

    if (isMember) {
      this.#options.used(client)
    }

    if (this.#isAdmin(client)) {
      this.log.noteAdminVisit(this.#options.nowMs())
      if (page.checkpoint.length > 0 || !page.isLast) {
        this.#holdCheckpoint()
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
    if (hasMoreRoster || !this.#hasContentFor(slot)) {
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
    if (this.#isAdmin(client)) {
      this.#holdCheckpoint()
      return log.blobPart(kind, seq, index)
    }

    const isCurrent = kind === 'checkpoint' ? seq === log.checkpoint.seq : seq > log.checkpoint.seq
    return isCurrent && this.#findMember(client) ? log.blobPart(kind, seq, index) : undefined
  }

  #holdCheckpoint(): void {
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

  // ---- live frames ------------------------------------------------------------------------------

  #relay(client: LogClient, { kind, payload }: DocumentFrame): void {
    if (payload.length > LIVE_BYTES_MAX + SEAL_BYTES) {
      return client.close('too-large')
    }

    const { address, isPresent } = client.record
    if (!isPresent) {
      return
    }

    // A live edit requires write access, because the members who receive the edit may append it to
    // the log.
    if (kind === 'edit' && this.#mayWrite(client)) {
      this.#broadcast(documentFrame(kind, address, payload), client)
    }

    if (kind === 'presence' && !lacksRight(client, 'presence')) {
      const sender = this.#introduced.has(client) ? NO_BYTES : encodeSender(client.sender())
      const relayed = encode(RELAYED_PRESENCE, { sender, sealed: payload })
      this.#introduced.add(client)
      this.#broadcast(documentFrame(kind, address, relayed), client)
    }
  }

  /** Everybody answers `joined` with their presence, which introduces them to the new socket. */
  #beginPresence(client: LogClient): void {
    client.record.isPresent = true
    this.#introduced.clear()

    const others = [...this.clients].filter(({ record }) => record.isPresent).length - 1
    client.send(documentFrame('joined', others, encodeSender(client.sender())))
    this.#broadcast(documentFrame('joined', others), client)
  }

  #endPresence({ record }: LogClient): void {
    if (!record.isPresent) {
      return
    }

    record.isPresent = false
    this.#broadcast(documentFrame('left', record.address))
  }

  #broadcast(frame: Uint8Array, sender?: LogClient): void {
    for (const client of this.clients) {
      if (client.record.isPresent && client !== sender) {
        client.send(frame)
      }
    }
  }

  // ---- edits and checkpoints --------------------------------------------------------------------

  async #append(client: LogClient, bytes: Uint8Array, unreadSeq: number): Promise<RequestResult> {
    const signatures = new EntrySignatures(this.#options.suite, client.record.id, this.log.roster)
    const parts = uploads.get(client) ?? []
    const entry = await signatures.parse(bytes)

    // A client goes on appending small edits while it uploads a checkpoint.
    if (entry.kind !== 'edit') {
      uploads.delete(client)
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
    if (!isOwn || !this.#mayWrite(client) || entry.body.length > CHUNK_BYTES) {
      return 'not-allowed'
    }

    if (nowMs() < this.#pausedUntilMs) {
      return 'stale'
    }

    if (entry.kind === 'checkpoint') {
      return this.#compact(client, entry, parts)
    }

    // A checkpoint can only be replaced once an entry follows it. If it counted against that entry,
    // a writer could fill the document for good with a single false checkpoint.
    const usedBytes = log.size.tailEntries === 0 ? log.rosterBytes : log.bytes
    if (usedBytes + storedBytes([entry]) > bytesMax) {
      this.#requestCheckpoint(client)
      return 'over-quota'
    }

    const isLarge = entry.kind === 'largeEdit'
    if (isLarge && !(await this.#isBlobOf(entry, parts))) {
      return 'needs-blob'
    }

    const blobParts = isLarge ? parts : []
    await client.pay?.(storageCost([entry], blobParts))

    // The page describes the log's head from before the append.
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

  #upload(client: LogClient, index: number, part: Uint8Array): RequestResult {
    if (!this.#mayWrite(client)) {
      return 'not-allowed'
    }

    const parts = index === 0 ? [] : (uploads.get(client) ?? [])
    uploads.delete(client)

    const isNext = index === parts.length && parts.every(({ length }) => length === CHUNK_BYTES)
    if (!isNext || part.length > CHUNK_BYTES) {
      return 'stale'
    }

    uploads.set(client, [...parts, part.slice()])

    dropOldestUploads()

    return 'ok'
  }

  async #isBlobOf(entry: LogEntry, parts: readonly Uint8Array[]): Promise<boolean> {
    const { hash, length } = blobOf(entry)
    const hasRightLength = (part: Uint8Array, index: number) =>
      part.length === Math.min(CHUNK_BYTES, length - index * CHUNK_BYTES)

    const hasAllParts = parts.length === Math.ceil(length / CHUNK_BYTES)
    if (length > BLOB_BYTES_MAX || !hasAllParts || !parts.every(hasRightLength)) {
      return false
    }

    return equalBytes(await this.#options.suite.hash.sha256(...parts), hash)
  }

  async #compact(
    client: LogClient,
    entry: LogEntry,
    parts: readonly Uint8Array[],
  ): Promise<RequestResult> {
    const { log } = this
    const position = positionOf(entry)
    if (!this.#mayCompact(client) || position.seq <= log.checkpoint.seq || !log.has(position)) {
      return 'stale'
    }

    if (blobOf(entry).length > Math.min(BLOB_BYTES_MAX, this.#options.bytesMax)) {
      return 'over-quota'
    }

    if (!(await this.#isBlobOf(entry, parts))) {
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
   * Every writer that connects or appends is asked until one has answered, so a writer that ignores
   * the request delays nothing.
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
    return this.#mayWrite(client) && (this.#isAdmin(client) || !isAdminReading)
  }

  // ---- the roster -------------------------------------------------------------------------------

  async #appendRun(client: LogClient, payload: Uint8Array): Promise<RequestResult> {
    const signatures = new EntrySignatures(this.#options.suite, client.record.id, this.log.roster)
    const encoded = decode(ENTRY_LIST, payload)
    const run = await Promise.all(encoded.map((bytes) => signatures.parse(bytes)))

    return this.#changeRoster(client, run, signatures, 0)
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

    if (entry.version !== log.roster.version) {
      return this.#addEnvelopes(client, entry, signatures)
    }

    const { kind } = entry
    const change = await signatures.verifyChange(entry, run)
    if (change === undefined || !(await this.#mayUploadEntry(client, entry))) {
      return 'not-allowed'
    }

    const { bytesMax, nowMs } = this.#options

    // A removal lists the entries that stay valid, so its author must know the checkpoint and the
    // whole log.
    const isBehind = unreadSeq > 0 && (unreadSeq <= log.head.seq || !client.record.isCurrent)
    if (kind === 'remove' && isBehind) {
      this.#pausedUntilMs = nowMs() + REMOVAL_PAUSE_MS
      return 'stale'
    }

    // Only `create`, `invite` and `add` entries are refused when the log is full, so a writer
    // cannot block its own removal by filling the log.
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

  /** Charges for a run of roster entries. Those that shut a thief out may use the reserve. */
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
    if (entry.kind === 'join' && !this.#isAdmin(client) && this.#hasExpired(signer)) {
      return false
    }

    if (entry.kind === 'undelete' && this.isPastUndeleting) {
      return false
    }

    if (entry.kind === 'delete' && (await this.#isCatalogue(client))) {
      return false
    }

    // Members pass on each other's entries, and would do so for a removed device too.
    if (signer === undefined || client.record.hasCreated) {
      return true
    }

    const standing = await this.#standingOf(signer, client)
    return standing !== 'exposed'
  }

  /** A user finds deleted documents in the catalogue, so that must not be deleted itself. */
  async #isCatalogue({ record }: LogClient): Promise<boolean> {
    const creator = this.log.roster.slots[0]?.id ?? NO_BYTES
    const id = await documentId(this.#options.suite.hash, creator, CATALOGUE_SALT)
    return equalBytes(id, record.id)
  }

  async #addEnvelopes(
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

    // The payment for an envelope passes on to its replacement, even if the removal has left that
    // out. The next free removal could otherwise bring envelopes that nobody has paid for.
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
        this.#deny(client, this.#explainDenial(ended))
      } else {
        client.save()
      }
    }
  }
}

function lacksRight(client: LogClient, right: 'send' | 'presence'): boolean {
  return (client.denied() & DENIED[right]) !== 0
}

/**
 * In a room's document, the role follows the token. A client opens it with a stored key, so this is
 * how it learns that it must ask for another.
 */
function hasWrongRole(client: LogClient, { isGroup, role }: RosterSlot): boolean {
  const maySend = !lacksRight(client, 'send')
  return isGroup === true && maySend !== (role === 'write')
}

/** Turns a quota error into a result for the client, and throws any other error again. */
function asQuotaResult(error: unknown): RequestResult {
  if (quotaProblemOf(error) === undefined) {
    throw error
  }

  return 'quota'
}
