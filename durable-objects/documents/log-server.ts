// The edge's side of one document's protocol, which protocol/documents/README.md specifies.
// document-log.ts passes each socket's frames to `receive`. This class uses no platform APIs, so it
// also runs in the simulator.
//
// The server cannot decrypt anything. It serves the document's log in pages (log-feed.ts), and
// relays the *live* frames that are not stored (live-relay.ts). It stores edits and the snapshots
// called *checkpoints* (log-appender.ts), and changes to the signed roster, which has a *slot* for
// each member (roster-appender.ts).

import { WireError } from '../../protocol/core/base/bytes.ts'
import { encode } from '../../protocol/core/base/codec.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { NEVER } from '../../protocol/core/base/units.ts'
import type { PlatformSuite } from '../../protocol/core/crypto/platform-suite.ts'
import { findQuotaProblem } from '../../protocol/core/edge/budget/quota.ts'
import { EntrySignatures } from '../../protocol/documents/crypto/signatures.ts'
import { isRosterEntry, type LogEntry } from '../../protocol/documents/entry.ts'
import {
  type AppendRequest,
  type DocumentFrame,
  type DownloadRequest,
  documentFrame,
  encodePageFrame,
  type LogPage,
  parseDocumentRequest,
  RESULTS,
  type ReadRequest,
  type RequestResult,
  VERSION_PAGE,
} from '../../protocol/documents/frames.ts'
import { WritePauses } from '../../protocol/documents/write-pauses.ts'
import type { Rows } from './entry-rows.ts'
import { LiveRelay } from './live-relay.ts'
import { hasWrongRole, isLogDenial, LogAccess } from './log-access.ts'
import { LogAppender } from './log-appender.ts'
import type { LogCaller } from './log-caller.ts'
import type { LogClient } from './log-client.ts'
import { LogFeed } from './log-feed.ts'
import { LogStore } from './log-store.ts'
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
  /** Called for each new entry of any kind, before anything is awaited after its write. */
  onStore(client: LogClient, entry: LogEntry): void
  /** Called when a member's socket first catches up, just before it is sent the last page. */
  onFirstCatchUp(client: LogClient): void
}

export class LogServer {
  readonly log: LogStore
  readonly #clients = new Set<LogClient>()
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
    this.#live = new LiveRelay(this.#clients, this.#access)

    const isDeletionFinal = () => this.isDeletionFinal
    const commonOptions = { ...options, log: this.log, access: this.#access, isDeletionFinal }
    this.#feed = new LogFeed({ ...commonOptions, clients: this.#clients, live: this.#live })

    const appenderOptions = { ...commonOptions, feed: this.#feed, pauses: this.#pauses }
    this.#logAppender = new LogAppender(appenderOptions)
    this.#rosterAppender = new RosterAppender(appenderOptions)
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
        if (this.#clients.has(client)) {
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

  get clients(): ReadonlySet<LogClient> {
    return this.#clients
  }

  /** True while any member has the document open. */
  get isInUse(): boolean {
    return [...this.#clients].some(({ record }) => record.getsLiveFrames)
  }

  add(client: LogClient): void {
    this.#clients.add(client)
  }

  remove(client: LogClient): void {
    this.#clients.delete(client)
    dropUpload(client)
    this.#live.remove(client)
  }

  /** True once a deleted document can no longer be undeleted. */
  get isDeletionFinal(): boolean {
    return this.#options.nowMs() >= (this.log.rosterStore.erasesAtMs ?? NEVER)
  }

  /** When to call `eraseIfDue`. Undefined if the document is not deleted, or is already erased. */
  get pendingErasureAtMs(): number | undefined {
    const isErased = this.isDeletionFinal && !this.#hasContent
    return isErased ? undefined : this.log.rosterStore.erasesAtMs
  }

  get #hasContent(): boolean {
    return this.log.head.seq > 0
  }

  /** Erases the content if the document was deleted a week ago. Resolves to the bytes freed. */
  eraseIfDue(): Promise<number> {
    return this.#requests.run(async () => {
      return this.isDeletionFinal && this.#hasContent ? this.log.deleteContent() : 0
    })
  }

  /** Checks write access for a request that has no socket, such as an attachment's upload. */
  isWriter(accessKey: Uint8Array, caller: LogCaller): Promise<boolean> {
    return this.#access.hasWriterRole(accessKey, caller)
  }

  /** Call this when a client's rights or claims have changed. */
  reviewAccess(client: LogClient): void {
    const slot = this.#access.findMember(client)
    if (slot !== undefined && hasWrongRole(client, slot)) {
      this.#feed.deny(client, 'wrong-role')
      return
    }

    this.#live.announceNewAccess(client)
  }

  async #handleRequest(client: LogClient, frame: DocumentFrame): Promise<void> {
    const respond = (result: RequestResult, bytes?: Uint8Array) =>
      client.send(documentFrame('result', RESULTS.indexOf(result), bytes))

    // These two checks come before decoding, so they also apply to a malformed request.
    const isWrite = frame.kind === 'append' || frame.kind === 'appendRun'
    if (isWrite) {
      // If the user has lost access, `confirmAccess` closes the socket, so no answer is needed.
      const hasAccess = await client.confirmAccess()
      if (!hasAccess) {
        return
      }
    }

    if (frame.kind === 'readVersion' && !this.#access.isAdmin(client)) {
      return respond('not-allowed')
    }

    const request = parseDocumentRequest(frame)
    switch (request?.kind) {
      case 'read':
        return this.#read(client, request.read)

      case 'append':
        return respond(await this.#append(client, request).catch(asQuotaResult))

      case 'appendRun':
        return respond(await this.#appendRun(client, request.entries).catch(asQuotaResult))

      // Requests are handled in order, so this reply shows that all earlier ones are done.
      case 'barrier':
        return respond('ok')

      case 'upload': {
        const { partIndex, part } = request
        const mayWrite = this.#access.mayWrite(client)
        return respond(mayWrite ? addUploadPart(client, partIndex, part) : 'not-allowed')
      }

      case 'download':
      case 'downloadCheckpoint': {
        const part = this.#download(client, request)
        return respond(part ? 'ok' : 'stale', part)
      }

      case 'readVersion': {
        // If we have no content as old as the requested date, the answer is `ok` without a page.
        const page = this.log.pageAsOf(request.asOfMs, request.afterSeq)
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

    if (!this.#clients.has(client)) {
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

    const isFirstCatchUp = page.isLast && !client.record.getsLiveFrames
    if (isFirstCatchUp) {
      this.#options.onFirstCatchUp(client)
      this.#live.sendSelf(client)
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

  /** Returns undefined if the part does not exist, or if the client may not read it. */
  #download(client: LogClient, { kind, seq, partIndex }: DownloadRequest): Uint8Array | undefined {
    const { log } = this
    const isCheckpoint = kind === 'downloadCheckpoint'
    const blobKind = isCheckpoint ? 'checkpoint' : 'largeEdit'

    if (this.#access.isAdmin(client)) {
      this.#pauses.pauseCheckpoints(this.#options.nowMs())
      return log.blobPart(blobKind, seq, partIndex)
    }

    // Anything older than the latest checkpoint belongs to a backup, which only admins may read.
    const isInUse = isCheckpoint ? seq === log.checkpoint.seq : seq > log.checkpoint.seq
    const mayRead = isInUse && this.#access.findMember(client) !== undefined
    return mayRead ? log.blobPart(blobKind, seq, partIndex) : undefined
  }

  // ---- appending --------------------------------------------------------------------------------

  /** Checks and stores one entry of any kind. */
  async #append(
    client: LogClient,
    { bytes, firstUnreadSeq }: AppendRequest,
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
      return this.#rosterAppender.append(client, [entry], signatures, firstUnreadSeq)
    }

    return this.#logAppender.append(client, { entry, bytes, parts }, signatures)
  }

  /** Checks and stores several roster entries that were sent together. */
  async #appendRun(client: LogClient, entries: readonly Uint8Array[]): Promise<RequestResult> {
    const signatures = new EntrySignatures(this.#options.suite, client.record.id, this.log.roster)
    const run = await Promise.all(entries.map((bytes) => signatures.parse(bytes)))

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
