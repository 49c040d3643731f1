// The edge's side of one document. It uses no platform APIs, so it also runs in the simulator.
//
// The server cannot decrypt anything. It serves the log in pages, checks each new entry's signature
// and its author's role, relays live frames between members, and asks members for a checkpoint when
// the log grows long. protocol/documents/README.md specifies the frames and the rules.

import { equalBytes, Reader, WireError } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { PlatformSuite } from '../../protocol/core/crypto/platform-suite.ts'
import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import { type Amount, NOTHING } from '../../protocol/core/edge/budget/machine.ts'
import { quotaProblemOf } from '../../protocol/core/edge/budget/quota.ts'
import { DENIED, type RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { EntrySignatures } from '../../protocol/documents/crypto/signatures.ts'
import {
  blobOf,
  encodeLogEntry,
  isEdit,
  type LogEntry,
  needsSendRight,
  positionOf,
} from '../../protocol/documents/entry.ts'
import {
  DENIALS,
  type Denial,
  type DocumentFrame,
  documentFrame,
  type LogPage,
  pageFrame,
  parseRead,
  RESULTS,
  type ReadRequest,
  type RequestResult,
} from '../../protocol/documents/frames.ts'
import {
  BLOB_BYTES_MAX,
  CHUNK_BYTES,
  INVITATION_LIFETIME_MS,
  LIVE_BYTES_MAX,
  REMOVAL_PAUSE_MS,
} from '../../protocol/documents/limits.ts'
import type { RosterSlot } from '../../protocol/documents/roster.ts'
import { Ballot, type Voter } from './ballot.ts'
import { LogStore, type Rows, sizeOfEntry } from './log-store.ts'

/**
 * The extra cost of creating a document: its tables, its expiry and alarm, and its entry in the
 * backup catalog.
 */
export const NEW_DOCUMENT_COST = { rows: 14, bytes: 24_576 } as const

/** The state of a socket that survives hibernation. */
export interface SocketRecord extends Voter {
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
}

export interface LogClient {
  readonly record: SocketRecord
  /** Rights that the user lacks on a closed edge. */
  denied(): number
  send(frame: Uint8Array): void
  save(): void
  close(refusal: RefusalCode): void
  /** Charges a write to the client's storage budget. Rejects if the budget is used up. */
  pay?(amount: Amount): Promise<void>
  payer?(): Payer
  /** The peer id that the socket's pass proves. */
  peer?(): Uint8Array | undefined
  /** Credits the storage budget with the bytes that a checkpoint or a deletion has freed. */
  release?(bytes: number): void
}

export interface LogServerOptions {
  readonly rows: Rows
  readonly suite: PlatformSuite
  readonly bytesMax: number
  readonly checkpointEntries: number
  nowMs(): number
  random(): number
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
  readonly #ballot: Ballot
  #requests = Promise.resolve()
  /**
   * Edits are rejected until this time, so that a writer cannot block its own removal by appending
   * constantly.
   */
  #pausedUntilMs = 0

  constructor(options: LogServerOptions) {
    this.#options = options
    this.log = new LogStore(options.rows)
    this.#ballot = new Ballot(options.rows, this.log)
  }

  /**
   * Relays live frames immediately. Requests are queued, because verifying them is asynchronous.
   */
  receive(client: LogClient, frame: DocumentFrame): Promise<void> | undefined {
    if (frame.kind === 'edit' || frame.kind === 'awareness') return void this.#relay(client, frame)
    const done = this.#requests.then(async () => {
      try {
        if (this.clients.has(client)) await this.#request(client, frame)
      } catch (error) {
        if (!(error instanceof WireError)) throw error
        client.close('malformed')
      }
      this.#requestVote()
    })
    this.#requests = done.catch(() => {})
    return done
  }

  remove(client: LogClient): void {
    this.clients.delete(client)
    uploads.delete(client)
    this.#ballot.left(client.record)
    this.#endPresence(client)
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

  #denialOf(ended: RosterSlot | undefined): Denial {
    if (ended === undefined) return 'unknown'
    return this.log.roster.successorOf(ended) ? 'replaced' : 'removed'
  }

  async #request(client: LogClient, { kind, number, payload }: DocumentFrame): Promise<void> {
    const respond = (result: RequestResult, bytes?: Uint8Array) =>
      client.send(documentFrame('result', RESULTS.indexOf(result), bytes))
    switch (kind) {
      case 'read':
        return this.#read(client, parseRead(payload))
      case 'append':
        return respond(await this.#append(client, payload, number).catch(asQuotaResult))
      case 'barrier':
        return respond('ok')
      case 'upload':
        return respond(this.#upload(client, number, payload))
      case 'download': {
        const part = this.#memberOf(client) && this.log.blobPart(number, new Reader(payload).u32())
        return respond(part ? 'ok' : 'stale', part)
      }
      default:
        return client.close('unexpected')
    }
  }

  #relay(client: LogClient, { kind, payload }: DocumentFrame): void {
    if (payload.length > LIVE_BYTES_MAX + SEAL_BYTES) return client.close('too-large')
    // A live edit requires write access, because the members who receive the edit may append it to
    // the log.
    const isAllowed =
      kind === 'edit' ? this.#mayWrite(client) : !(client.denied() & DENIED.presence)
    if (isAllowed && client.record.isPresent)
      this.#broadcast(documentFrame(kind, client.record.address, payload), client)
  }

  async #read(client: LogClient, request: ReadRequest): Promise<void> {
    const slot = await this.slotOf(request.accessKey, client.peer?.())
    const { record } = client
    if (!this.clients.has(client)) return
    if (typeof slot !== 'object') return this.#deny(client, slot)
    const page = this.#page(request, slot)
    const isMember = this.#hasContentFor(slot)
    record.slot = slot.number
    record.isCurrent = isMember && page.isLast
    if (record.isCurrent && !record.isPresent) this.#options.welcome?.(client)
    client.send(pageFrame(page))
    if (!isMember) this.#endPresence(client)
    else if (page.isLast && !record.isPresent) {
      record.isPresent = true
      const present = [...this.clients].filter((other) => other.record.isPresent)
      this.#broadcast(documentFrame('joined', present.length - 1))
    }
    client.save()
    if (isMember) this.#options.used(client)
  }

  /**
   * Builds the next page, starting with the roster. The holder of an invitation can read only the
   * roster, and must join to see the content.
   */
  #page(request: ReadRequest, slot: RosterSlot): LogPage {
    const { log } = this
    const roster: Uint8Array[] = []
    let bytes = 0
    for (const entry of log.roster.entries.slice(request.version)) {
      if (bytes >= CHUNK_BYTES) return this.#pageWith({ roster, after: request.seq })
      roster.push(encodeLogEntry(entry))
      bytes += sizeOfEntry(entry)
    }
    if (!this.#hasContentFor(slot)) return this.#pageWith({ roster, after: request.seq })
    const { checkpoint } = log
    const isRestart = request.base > checkpoint.seq || !log.has(request)
    const after = isRestart ? checkpoint.seq : request.seq
    const votes = isRestart || request.base < checkpoint.seq ? checkpoint.votes : []
    const entries = log.entriesAfter(after)
    const isLast = after + entries.length === log.head.seq
    return this.#pageWith({ roster, votes, entries, after, isRestart, isLast })
  }

  #pageWith(fields: Partial<LogPage>): LogPage {
    const { roster, head } = this.log
    const empty = {
      isLast: false,
      isRestart: false,
      roster: [],
      votes: [],
      entries: [],
      after: head.seq,
    }
    return {
      ...empty,
      version: roster.version,
      rosterHash: roster.hashAt(roster.version),
      ...fields,
    }
  }

  async #append(client: LogClient, bytes: Uint8Array, unreadSeq: number): Promise<RequestResult> {
    const signatures = new EntrySignatures(this.#options.suite, client.record.id, this.log.roster)
    const parts = uploads.get(client) ?? []
    uploads.delete(client)
    const entry = await signatures.parse(bytes)
    if (entry.version !== this.log.roster.version) return 'stale'
    if (!isEdit(entry) && entry.kind !== 'vote')
      return this.#changeRoster(client, entry, signatures, unreadSeq)
    if (entry.signer !== client.record.slot || !(await signatures.verify([entry])))
      return 'not-allowed'
    if (entry.kind === 'vote') return this.#vote(client, entry, parts)
    if (!this.#mayWrite(client) || entry.body.length > CHUNK_BYTES) return 'not-allowed'
    const { log } = this
    const { bytesMax, nowMs } = this.#options
    if (nowMs() < this.#pausedUntilMs) return 'stale'
    if (log.bytes + sizeOfEntry(entry) > bytesMax) {
      // We request a checkpoint only if it would free enough space to be worth uploading.
      if (log.tailBytes > bytesMax / 16) this.#ballot.open(nowMs())
      return 'over-quota'
    }
    const isLarge = entry.kind === 'largeEdit'
    if (isLarge && !(await this.#isBlobOf(entry, parts))) return 'needs-blob'
    await client.pay?.(costOf(entry, isLarge ? parts : []))
    const frame = pageFrame(this.#pageWith({ isLast: true, entries: [bytes] }))
    log.append(entry, await signatures.advance(log.head, entry), isLarge ? parts : [])
    for (const other of this.clients) if (other.record.isCurrent) other.send(frame)
    this.#options.used(client)
    return 'ok'
  }

  /**
   * Appends a roster entry. Any socket may upload a validly signed entry, because an edge that has
   * lost its data does not know who the members are.
   */
  async #changeRoster(
    client: LogClient,
    entry: LogEntry,
    signatures: EntrySignatures,
    unreadSeq: number,
  ): Promise<RequestResult> {
    const { log } = this
    const { kind } = entry
    const member = this.#memberOf(client)
    const change = await signatures.verifyChange(entry)
    // Admins are exempt from the expiry check, because after a restore from backup they may have to
    // upload a join whose invitation has since expired.
    const isLate =
      kind === 'join' && member?.role !== 'admin' && this.#hasExpired(log.roster.signerOf(entry))
    if (change === undefined || isLate) return 'not-allowed'
    if (needsSendRight(entry) && client.denied() & DENIED.send) return 'not-allowed'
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
    if ((isOptional ? log.bytes : log.rosterBytes / 2) + sizeOfEntry(entry) > bytesMax)
      return 'over-quota'
    // A deletion that frees storage must work even when the budget is used up.
    const freedBytes = kind === 'delete' ? log.bytes - log.rosterBytes - sizeOfEntry(entry) : 0
    if (freedBytes > 0) client.release?.(freedBytes)
    else await client.pay?.(costOf(entry, [], kind === 'create' ? NEW_DOCUMENT_COST : NOTHING))
    log.changeRoster(entry, change, nowMs())
    if (kind === 'delete') {
      log.compact(log.head.seq, [], [])
      this.#ballot.close()
    }
    this.#pausedUntilMs = 0
    for (const other of this.clients) {
      const ended = change.ended?.find(({ number }) => number === other.record.slot)
      if (ended === undefined || ended.invitation !== undefined) continue
      // A member whose role changes keeps its sockets.
      other.record.slot = log.roster.find(ended.id)?.number
      if (other.record.slot === undefined) this.#deny(other, this.#denialOf(ended))
      else other.save()
    }
    this.#announceChange()
    this.#options.used(client)
    return 'ok'
  }

  async #vote(
    client: LogClient,
    vote: LogEntry,
    parts: readonly Uint8Array[],
  ): Promise<RequestResult> {
    const position = positionOf(vote)
    // Requiring the digest proves that the voter has actually read the log.
    if (
      !this.#ballot.mayVote(client.record) ||
      position.seq !== this.#ballot.seq ||
      !this.log.has(position)
    )
      return 'stale'
    if (blobOf(vote).length > Math.min(BLOB_BYTES_MAX, this.#options.bytesMax)) return 'over-quota'
    const first = this.#ballot.confirmedBy(
      vote,
      this.#memberOf(client) as RosterSlot,
      this.#options.nowMs(),
    )
    if (first === undefined) {
      await client.pay?.(costOf(vote, []))
      const isAgreed = this.#ballot.add(client.record, vote)
      client.save()
      return isAgreed ? 'ok' : 'differs'
    }
    if (!(await this.#isBlobOf(vote, parts))) return 'needs-blob'
    await client.pay?.(costOf(vote, parts))
    const replacedBytes = this.log.bytes + blobOf(vote).length
    this.log.compact(position.seq, [first, vote], parts)
    client.release?.(replacedBytes - this.log.bytes)
    this.#ballot.close()
    this.#announceChange()
    return 'ok'
  }

  #requestVote(): void {
    const { log } = this
    const nowMs = this.#options.nowMs()
    const isLong = log.head.seq - log.checkpoint.seq >= this.#options.checkpointEntries
    if (isLong && log.tailBytes >= log.checkpoint.length / 4) this.#ballot.open(nowMs)
    const { seq } = this.#ballot
    if (seq === undefined || this.#ballot.isWaiting(nowMs)) return
    const candidates = [...this.clients].filter((client) => {
      const slot =
        client.record.isCurrent && !(client.denied() & DENIED.send) && this.#memberOf(client)
      return slot && this.#ballot.mayRequestVote(client.record, slot, nowMs)
    })
    const chosen = candidates[Math.floor(this.#options.random() * candidates.length)]
    if (chosen === undefined) return
    this.#ballot.noteRequested(chosen.record, nowMs)
    chosen.save()
    chosen.send(documentFrame('voteWanted', seq))
  }

  #upload(client: LogClient, index: number, part: Uint8Array): RequestResult {
    if (!this.#mayWrite(client) && !this.#ballot.mayVote(client.record)) return 'not-allowed'
    const parts = index === 0 ? [] : (uploads.get(client) ?? [])
    uploads.delete(client)
    const isNext = index === parts.length && parts.every(({ length }) => length === CHUNK_BYTES)
    if (!isNext || part.length > CHUNK_BYTES) return 'stale'
    uploads.set(client, [...parts, part.slice()])
    let waiting = [...uploads.values()].flat().length
    for (const [oldest, { length }] of uploads) {
      if (waiting <= UPLOAD_PARTS_MAX) break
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
      if (!client.record.isCurrent) continue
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
    if (!record.isPresent) return
    record.isPresent = false
    this.#broadcast(documentFrame('left', record.address))
  }

  #broadcast(frame: Uint8Array, sender?: LogClient): void {
    for (const client of this.clients)
      if (client.record.isPresent && client !== sender) client.send(frame)
  }

  #memberOf({ record }: LogClient): RosterSlot | undefined {
    const slot = this.log.roster.slots[record.slot ?? -1]
    return slot && this.#hasContentFor(slot) ? slot : undefined
  }

  #hasContentFor({ invitation }: RosterSlot): boolean {
    return invitation === undefined && !this.log.roster.isDeleted
  }

  #mayWrite(client: LogClient): boolean {
    return (this.#memberOf(client)?.role ?? 'read') !== 'read' && !(client.denied() & DENIED.send)
  }

  #hasExpired(slot: RosterSlot | undefined): boolean {
    if (slot?.invitation === undefined) return false
    return this.#options.nowMs() > this.log.storedAtMs(slot.since) + INVITATION_LIFETIME_MS
  }
}

/**
 * The entry and each part of its blob take one row apiece. Each row costs two writes: one to insert
 * the row and one to delete it later.
 */
function costOf(entry: LogEntry, parts: readonly Uint8Array[], extra: Amount = NOTHING): Amount {
  const bytes = [entry.content, entry.signature, ...parts].reduce(
    (sum, { length }) => sum + length,
    0,
  )
  return { rows: 2 * (1 + parts.length) + extra.rows, bytes: bytes + extra.bytes }
}

function asQuotaResult(error: unknown): RequestResult {
  if (quotaProblemOf(error) === undefined) throw error
  return 'quota'
}
