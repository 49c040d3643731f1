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
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import { type Amount, NOTHING } from '../../protocol/core/edge/budget/machine.ts'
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
  parseLogEntry,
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
import { type BlobKind, LogStore, type Rows, storedBytes } from './log-store.ts'

/**
 * The extra cost of creating a document: its tables, its expiry and alarm, and its entry in the
 * backup catalog.
 */
export const NEW_DOCUMENT_COST = { rows: 14, bytes: 24_576 } as const

/**
 * The roster entries that add a slot. Each pays in advance for the `remove` that will follow it.
 */
const PREPAYING_KINDS: readonly EntryKind[] = ['invite', 'join', 'add', 'replace', 'group']
/** An upper bound for a `remove` of one slot, without its envelopes and its retained hashes. */
const REMOVAL_BYTES = SIZES.signature + 256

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
          await this.#request(client, frame)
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

  /** Call this when a client's rights have changed. */
  reviewRole(client: LogClient): void {
    this.#introduced.delete(client)

    const slot = this.#memberOf(client)
    if (slot !== undefined && hasWrongRole(client, slot)) {
      this.#deny(client, 'wrong-role')
    }
  }

  /**
   * Finds the member or invitation that an access key belongs to, or the slot that an admin has
   * added for the caller's peer id.
   */
  async slotOf(accessKey: Uint8Array, peer: Uint8Array = NO_BYTES): Promise<RosterSlot | Denial> {
    const hash = await this.#options.suite.hash.sha256(accessKey)
    const { slots, version } = this.log.roster
    const own = slots.filter(
      (slot) => equalBytes(slot.accessHash, hash) || (slot.isAdded && equalBytes(slot.id, peer)),
    )

    return (
      own.findLast((slot) => slot.until > version && !this.#hasExpired(slot)) ??
      this.#denialOf(own.at(-1))
    )
  }

  /** For requests that do not come over a socket. */
  async isWriter(accessKey: Uint8Array, caller: Caller): Promise<boolean> {
    const slot = await this.#slotFor(accessKey, caller)
    return typeof slot === 'object' && this.#hasContentFor(slot) && slot.role !== 'read'
  }

  /**
   * A removed device still has its user's keys, and its thief may have an account of its own. So on
   * a closed edge, a member's keys work only with a token of that member's user.
   */
  async #slotFor(
    accessKey: Uint8Array,
    caller: Caller,
    checkedSlot?: number,
  ): Promise<RosterSlot | Denial> {
    const slot = await this.slotOf(accessKey, caller.peer?.())
    if (typeof slot !== 'object' || slot.number === checkedSlot) {
      return slot
    }

    return (await this.#standingOf(slot, caller)) === 'usable' ? slot : 'unknown'
  }

  async #standingOf(slot: RosterSlot, caller: Caller): Promise<KeyStanding> {
    const isPassword = slot.number === 0 && slot.role !== 'admin'
    const isIdentity = !isPassword && !slot.isGroup && slot.invitation === undefined
    if (!isIdentity || equalBytes(slot.id, caller.peer?.() ?? NO_BYTES)) {
      return 'usable'
    }

    return (await caller.standingOf?.(slot.id)) ?? 'usable'
  }

  #denialOf(ended: RosterSlot | undefined): Denial {
    if (ended === undefined) {
      return 'unknown'
    }

    return this.log.roster.successorOf(ended) ? 'replaced' : 'removed'
  }

  async #request(client: LogClient, { kind, number, payload }: DocumentFrame): Promise<void> {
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

  #download(client: LogClient, kind: BlobKind, seq: number, index: number): Uint8Array | undefined {
    const { log } = this
    if (this.#isAdmin(client)) {
      this.#holdCheckpoint()
      return log.blobPart(kind, seq, index)
    }

    const isCurrent = kind === 'checkpoint' ? seq === log.checkpoint.seq : seq > log.checkpoint.seq
    return isCurrent && this.#memberOf(client) ? log.blobPart(kind, seq, index) : undefined
  }

  #holdCheckpoint(): void {
    this.#adminReadsUntilMs = this.#options.nowMs() + REMOVAL_PAUSE_MS
  }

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

    if (kind === 'presence' && !(client.denied() & DENIED.presence)) {
      const sender = this.#introduced.has(client) ? NO_BYTES : encodeSender(client.sender())
      const relayed = encode(RELAYED_PRESENCE, { sender, sealed: payload })
      this.#introduced.add(client)
      this.#broadcast(documentFrame(kind, address, relayed), client)
    }
  }

  /** Everybody answers `joined` with their presence, which introduces them to the new socket. */
  #beginPresence(client: LogClient): void {
    const others = [...this.clients].filter(({ record }) => record.isPresent).length
    client.record.isPresent = true
    this.#introduced.clear()

    client.send(documentFrame('joined', others, encodeSender(client.sender())))
    this.#broadcast(documentFrame('joined', others), client)
  }

  async #read(client: LogClient, request: ReadRequest): Promise<void> {
    const { record } = client
    const slot = await this.#slotFor(request.accessKey, client, record.slot)

    if (!this.clients.has(client)) {
      return
    }

    if (typeof slot !== 'object') {
      return this.#deny(client, slot)
    }

    if (hasWrongRole(client, slot)) {
      return this.#deny(client, 'wrong-role')
    }

    const page = this.#page(request, slot)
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
  #page(request: ReadRequest, slot: RosterSlot): LogPage {
    const { log } = this
    const roster = log.rosterAfter(request.version)
    const hasMoreRoster = request.version + roster.length < log.roster.version
    if (hasMoreRoster || !this.#hasContentFor(slot)) {
      return this.#pageWith({ roster, after: request.seq })
    }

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

    await client.pay?.(storageCost([entry], isLarge ? parts : []))

    const frame = pageFrame(this.#pageWith({ isLast: true, entries: [bytes] }))
    log.append(entry, await signatures.advance(log.head, entry), isLarge ? parts : [], nowMs())

    for (const other of this.clients) {
      if (other.record.isCurrent) {
        other.send(frame)
      }
    }

    this.#requestCheckpointIfDue(client)
    this.#options.used(client)
    return 'ok'
  }

  async #appendRun(client: LogClient, payload: Uint8Array): Promise<RequestResult> {
    const signatures = new EntrySignatures(this.#options.suite, client.record.id, this.log.roster)
    const run = await Promise.all(
      decode(ENTRY_LIST, payload).map((bytes) => signatures.parse(bytes)),
    )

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
    if (change === undefined || !(await this.#mayBring(client, entry))) {
      return 'not-allowed'
    }

    const { bytesMax, nowMs } = this.#options

    // A removal lists the entries that stay valid, so its author must know the checkpoint and the
    // whole log.
    if (
      kind === 'remove' &&
      unreadSeq > 0 &&
      (unreadSeq <= log.head.seq || !client.record.isCurrent)
    ) {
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

    const isPrepaid = run.length === 1 && this.#isPrepaidRemoval(entry, change)
    if (!isPrepaid) {
      const cost = storageCost(run, [], kind === 'create' ? NEW_DOCUMENT_COST : prepaymentOf(run))
      const isDemotion = run.length === 1 && change.added?.isDemoted === true
      const mayUseReserve = isDemotion || run.every((each) => RESERVE_KINDS.includes(each.kind))
      await client.pay?.(cost, { mayUseReserve })
    }

    // The device may have been removed while we were verifying and paying.
    if ((await client.confirmAccess?.()) === false) {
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

  /**
   * Every removal follows the end of a slot, so there are no more of them than were paid for. Their
   * envelopes replace older ones. But an admin could pad a removal, so it is free only if it is no
   * larger than an honest one, which lists each departing member's edits once.
   */
  #isPrepaidRemoval(entry: LogEntry, { ended = [], rotation }: RosterChange): boolean {
    if (rotation === undefined) {
      return false
    }

    const { log } = this
    const isDeparting = (signer: number) =>
      !log.roster.isRotatedOut(signer) &&
      !rotation.envelopes.has(log.roster.slots[signer] as RosterSlot)

    const prepaidBytes = Math.max(1, ended.length) * REMOVAL_BYTES
    let excessBytes = storedBytes([entry]) - envelopeBytes(entry) - prepaidBytes
    let seq = log.checkpoint.seq
    while (excessBytes > 0 && seq < log.head.seq) {
      const page = log.entriesAfter(seq)
      const departing = page.filter((bytes) => isDeparting(parseLogEntry(bytes).signer))
      excessBytes -= departing.length * SIZES.hash
      seq += page.length
    }

    return excessBytes <= 0
  }

  /** Applies the rules for a roster entry that depend on the socket or on the time. */
  async #mayBring(client: LogClient, entry: LogEntry): Promise<boolean> {
    const { roster } = this.log
    const signer = roster.signerOf(entry)

    if (needsSendRight(entry) && client.denied() & DENIED.send) {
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
    const isVouchedFor = signer === undefined || client.record.hasCreated
    return isVouchedFor || (await this.#standingOf(signer, client)) !== 'exposed'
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

    for (const other of this.clients) {
      const ended = change.ended?.find(({ number }) => number === other.record.slot)
      if (ended === undefined || ended.invitation !== undefined) {
        continue
      }

      // A member whose role changes keeps its sockets.
      other.record.slot = log.roster.find(ended.id)?.number

      if (other.record.slot === undefined) {
        this.#deny(other, this.#denialOf(ended))
      } else {
        other.save()
      }
    }

    this.#announceChange()
    this.#options.used(client)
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

    let waiting = [...uploads.values()].flat().length
    for (const [oldest, { length }] of uploads) {
      if (waiting <= UPLOAD_PARTS_MAX) {
        break
      }

      uploads.delete(oldest)
      waiting -= length
    }

    return 'ok'
  }

  async #isBlobOf(entry: LogEntry, parts: readonly Uint8Array[]): Promise<boolean> {
    const { hash, length } = blobOf(entry)
    const isWhole =
      length <= BLOB_BYTES_MAX &&
      parts.length === Math.ceil(length / CHUNK_BYTES) &&
      parts.every(
        (part, index) => part.length === Math.min(CHUNK_BYTES, length - index * CHUNK_BYTES),
      )

    return isWhole && equalBytes(await this.#options.suite.hash.sha256(...parts), hash)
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

  #deny(client: LogClient, denial: Denial): void {
    this.#endPresence(client)
    Object.assign(client.record, { slot: undefined, isCurrent: false })
    client.save()
    client.send(
      documentFrame('denied', this.log.roster.version, Uint8Array.of(DENIALS.indexOf(denial))),
    )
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

  #memberOf({ record }: LogClient): RosterSlot | undefined {
    const slot = this.log.roster.slots[record.slot ?? -1]
    return slot && this.#hasContentFor(slot) ? slot : undefined
  }

  #hasContentFor({ invitation }: RosterSlot): boolean {
    return invitation === undefined && !this.log.roster.isDeleted
  }

  #isAdmin(client: LogClient): boolean {
    return this.#memberOf(client)?.role === 'admin'
  }

  #mayWrite(client: LogClient): boolean {
    return (this.#memberOf(client)?.role ?? 'read') !== 'read' && !(client.denied() & DENIED.send)
  }

  #hasExpired(slot: RosterSlot | undefined): boolean {
    if (slot?.invitation === undefined) {
      return false
    }

    return this.#options.nowMs() > this.log.storedAtMs(slot.since) + INVITATION_LIFETIME_MS
  }
}

/**
 * In a room's document, the role follows the token. A client opens it with a stored key, so this is
 * how it learns that it must ask for another.
 */
function hasWrongRole(client: LogClient, { isGroup, role }: RosterSlot): boolean {
  const maySend = (client.denied() & DENIED.send) === 0
  return isGroup === true && maySend !== (role === 'write')
}

/**
 * Each entry and each part of a blob takes one row. Each row costs two writes: one to insert it,
 * and one to delete it or its envelopes later.
 */
function storageCost(
  entries: readonly LogEntry[],
  parts: readonly Uint8Array[],
  extra: Amount = NOTHING,
): Amount {
  return {
    rows: 2 * (entries.length + parts.length) + extra.rows,
    bytes: storedBytes(entries) + extra.bytes,
  }
}

function prepaymentOf(run: readonly LogEntry[]): Amount {
  const slots = run.filter(({ kind }) => PREPAYING_KINDS.includes(kind)).length
  return { rows: 2 * slots, bytes: slots * (REMOVAL_BYTES + KEY_ENVELOPE_BYTES) }
}

function envelopeBytes({ envelopes }: LogEntry): number {
  return envelopes.length * KEY_ENVELOPE_BYTES
}

function asQuotaResult(error: unknown): RequestResult {
  if (quotaProblemOf(error) === undefined) {
    throw error
  }

  return 'quota'
}
