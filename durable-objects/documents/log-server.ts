// The edge's side of one document's protocol, which protocol/documents/README.md specifies.
// document-log.ts passes each socket's frames to `receive`. This class uses no platform APIs, so it
// also runs in the simulator.
//
// The server cannot decrypt anything. It serves the document's log in pages (log-feed.ts), and
// relays the *live* frames that are not stored (live-relay.ts). It stores edits and the snapshots
// called *checkpoints* (log-appender.ts), and changes to the signed roster, which has a *slot* for
// each member (roster-appender.ts).

import { Reader, WireError } from '../../protocol/core/base/bytes.ts'
import { decode, encode, u64 } from '../../protocol/core/base/codec.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import type { PlatformSuite } from '../../protocol/core/crypto/platform-suite.ts'
import { findQuotaProblem } from '../../protocol/core/edge/budget/quota.ts'
import { EntrySignatures } from '../../protocol/documents/crypto/signatures.ts'
import { isRosterEntry } from '../../protocol/documents/entry.ts'
import {
  type DocumentFrame,
  documentFrame,
  ENTRY_LIST,
  encodePageFrame,
  type LogPage,
  parseRead,
  RESULTS,
  type ReadRequest,
  type RequestResult,
  VERSION_PAGE,
} from '../../protocol/documents/frames.ts'
import { WritePauses } from '../../protocol/documents/write-pauses.ts'
import type { Rows } from './entry-rows.ts'
import { LiveRelay } from './live-relay.ts'
import { isLogDenial, LogAccess } from './log-access.ts'
import { LogAppender } from './log-appender.ts'
import { type Caller, hasRight, hasWrongRole, type LogClient } from './log-client.ts'
import { LogFeed } from './log-feed.ts'
import { type BlobKind, LogStore } from './log-store.ts'
import { RosterAppender } from './roster-appender.ts'
import { addUploadPart, dropUpload, uploadedParts } from './uploads.ts'

export interface LogServerOptions {
  readonly rows: Rows
  readonly suite: PlatformSuite
  readonly bytesMax: number
  readonly checkpointEntries: number
  nowMs(): number
  /** Called whenever a member reads or changes the document. */
  onUse(client: LogClient): void
  /** Called when a member's socket first catches up, just before it is sent the last page. */
  onFirstCatchUp?(client: LogClient): void
}

export class LogServer {
  readonly clients = new Set<LogClient>()
  readonly log: LogStore
  readonly #options: LogServerOptions
  readonly #access: LogAccess
  readonly #live: LiveRelay
  readonly #requests = new SerialQueue()
  readonly #pauses = new WritePauses()
  readonly #feed: LogFeed
  readonly #logAppender: LogAppender
  readonly #rosterAppender: RosterAppender

  constructor(options: LogServerOptions) {
    this.#options = options
    this.log = new LogStore(options.rows)
    this.#access = new LogAccess(this.log, options)
    this.#live = new LiveRelay(this.clients, this.#access)

    const isDeletionFinal = () => this.isDeletionFinal
    const shared = { ...options, log: this.log, access: this.#access, isDeletionFinal }
    this.#feed = new LogFeed({ ...shared, clients: this.clients, live: this.#live })

    const forAppending = { ...shared, feed: this.#feed, pauses: this.#pauses }
    this.#logAppender = new LogAppender(forAppending)
    this.#rosterAppender = new RosterAppender(forAppending)
  }

  /**
   * Relays live frames immediately. Requests are queued, because verifying them is asynchronous.
   */
  receive(client: LogClient, frame: DocumentFrame): Promise<void> | undefined {
    const isLive = frame.kind === 'edit' || frame.kind === 'presence'
    if (isLive) {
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
  get isDeletionFinal(): boolean {
    return this.#options.nowMs() >= (this.log.rosterStore.erasesAtMs ?? Number.POSITIVE_INFINITY)
  }

  /** Erases the content if the document was deleted a week ago. Resolves to the bytes freed. */
  eraseIfDue(): Promise<number> {
    return this.#requests.run(async () => {
      const hasContent = this.log.head.seq > 0
      return this.isDeletionFinal && hasContent ? this.log.deleteContent() : 0
    })
  }

  /** Checks write access for a request that has no socket, such as an attachment's upload. */
  isWriter(accessKey: Uint8Array, caller: Caller): Promise<boolean> {
    return this.#access.hasWriterRole(accessKey, caller)
  }

  /** Call this when a client's rights or claims have changed. */
  reviewAccess(client: LogClient): void {
    const slot = this.#access.findMember(client)
    if (slot !== undefined && hasWrongRole(client, slot)) {
      this.#feed.deny(client, 'wrong-role')
      return
    }

    if (!client.record.getsLiveFrames) {
      return
    }

    // The client has no right to show its presence. Leaving makes the others forget what it showed.
    if (!hasRight(client, 'presence')) {
      this.#live.leave(client)
    }

    // Whether or not it has left, it joins again, to get live frames and to show its new claims.
    this.#live.join(client)
  }

  async #handleRequest(client: LogClient, frame: DocumentFrame): Promise<void> {
    const { kind, payload } = frame
    const respond = (result: RequestResult, bytes?: Uint8Array) =>
      client.send(documentFrame('result', RESULTS.indexOf(result), bytes))

    // If the user has lost access, `confirmAccess` closes the socket, so no answer is needed.
    const isWrite = kind === 'append' || kind === 'appendRun'
    if (isWrite && (await client.confirmAccess?.()) === false) {
      return
    }

    switch (kind) {
      case 'read':
        return this.#read(client, parseRead(payload))

      case 'append':
        return respond(await this.#append(client, frame).catch(asQuotaResult))

      // Requests are handled in order, so this reply shows that all earlier ones are done.
      case 'barrier':
        return respond('ok')

      case 'upload': {
        const partIndex = frame.number
        const mayWrite = this.#access.mayWrite(client)
        return respond(mayWrite ? addUploadPart(client, partIndex, payload) : 'not-allowed')
      }

      case 'appendRun':
        return respond(await this.#appendRun(client, payload).catch(asQuotaResult))

      case 'download':
      case 'downloadCheckpoint': {
        const blobKind = kind === 'download' ? 'largeEdit' : 'checkpoint'
        const seq = frame.number
        const part = this.#download(client, blobKind, seq, new Reader(payload).u32())
        return respond(part ? 'ok' : 'stale', part)
      }

      case 'readVersion': {
        if (!this.#access.isAdmin(client)) {
          return respond('not-allowed')
        }

        // If we have no content as old as the requested date, the answer is `ok` without a page.
        const afterSeq = frame.number
        const page = this.log.pageAsOf(decode(u64, payload), afterSeq)
        return respond('ok', page && encode(VERSION_PAGE, page))
      }

      default:
        return client.close('unexpected')
    }
  }

  // ---- reading ----------------------------------------------------------------------------------

  /**
   * Authenticates the socket, and sends it the next page. With the last page, a member starts to
   * receive new entries and live frames.
   */
  async #read(client: LogClient, request: ReadRequest): Promise<void> {
    const { record } = client
    const outcome = await this.#access.authenticate(request.accessKey, client, record.slot)

    if (!this.clients.has(client)) {
      return
    }

    if (isLogDenial(outcome)) {
      return this.#feed.deny(client, outcome)
    }

    const slot = outcome
    if (hasWrongRole(client, slot)) {
      return this.#feed.deny(client, 'wrong-role')
    }

    const page = this.#feed.nextPage(request, slot)
    record.slot = slot.number

    if (this.#access.maySeeContent(slot)) {
      this.#sendContentPage(client, page)
    } else {
      this.#sendRosterOnly(client, page)
    }
  }

  /** This is all that the holder of an invitation gets, and anyone in a deleted document. */
  #sendRosterOnly(client: LogClient, page: LogPage): void {
    client.record.getsNewEntries = false
    client.send(encodePageFrame(page))
    this.#live.leave(client)
    client.save()
  }

  #sendContentPage(client: LogClient, page: LogPage): void {
    client.record.getsNewEntries = page.isLast

    // `#live.join` sets `getsLiveFrames`, so a socket that lacks it has not caught up before.
    if (page.isLast && !client.record.getsLiveFrames) {
      this.#options.onFirstCatchUp?.(client)
      client.send(encodePageFrame(page))
      this.#live.join(client)
      this.#logAppender.requestCheckpointIfDue(client)
    } else {
      client.send(encodePageFrame(page))
    }

    client.save()
    this.#options.onUse(client)

    if (this.#access.isAdmin(client)) {
      this.#onAdminRead(page)
    }
  }

  #onAdminRead(page: LogPage): void {
    // The oldest backup is kept until an admin has had time to notice any damage.
    this.log.startBackupRetention(this.#options.nowMs())

    // While an admin is still reading, only admins may replace the checkpoint.
    const hasMoreToRead = page.checkpoint.length > 0 || !page.isLast
    if (hasMoreToRead) {
      this.#pauses.pauseCheckpoints(this.#options.nowMs())
    }
  }

  /** Returns part `index` of the large edit or checkpoint at position `seq` in the log. */
  #download(client: LogClient, kind: BlobKind, seq: number, index: number): Uint8Array | undefined {
    const { log } = this
    if (this.#access.isAdmin(client)) {
      this.#pauses.pauseCheckpoints(this.#options.nowMs())
      return log.blobPart(kind, seq, index)
    }

    // Anything older than the latest checkpoint belongs to a backup, which only admins may read.
    const isInUse = kind === 'checkpoint' ? seq === log.checkpoint.seq : seq > log.checkpoint.seq
    return isInUse && this.#access.findMember(client) ? log.blobPart(kind, seq, index) : undefined
  }

  // ---- appending --------------------------------------------------------------------------------

  /** Checks and stores one entry of any kind. */
  async #append(
    client: LogClient,
    { number, payload: bytes }: DocumentFrame,
  ): Promise<RequestResult> {
    const signatures = new EntrySignatures(this.#options.suite, client.record.id, this.log.roster)
    const parts = uploadedParts(client)
    const entry = await signatures.parse(bytes)

    // Any entry but a small edit consumes the parts that the client has uploaded. A small edit must
    // leave them alone, because a client keeps editing while it uploads a checkpoint.
    const isSmallEdit = entry.kind === 'edit'
    if (!isSmallEdit) {
      dropUpload(client)
    }

    if (isRosterEntry(entry)) {
      // The number is 0 if the client merely passes on an existing entry that the edge lacks.
      const firstUnreadSeq = number === 0 ? undefined : number
      return this.#rosterAppender.append(client, [entry], signatures, firstUnreadSeq)
    }

    return this.#logAppender.append(client, { entry, bytes, parts }, signatures)
  }

  /** Checks and stores several roster entries that were sent together. */
  async #appendRun(client: LogClient, payload: Uint8Array): Promise<RequestResult> {
    const signatures = new EntrySignatures(this.#options.suite, client.record.id, this.log.roster)
    const encoded = decode(ENTRY_LIST, payload)
    const run = await Promise.all(encoded.map((bytes) => signatures.parse(bytes)))

    return this.#rosterAppender.append(client, run, signatures)
  }
}

/** Turns a quota error into a result for the client, and throws any other error again. */
function asQuotaResult(error: unknown): RequestResult {
  if (findQuotaProblem(error) === undefined) {
    throw error
  }

  return 'quota'
}
