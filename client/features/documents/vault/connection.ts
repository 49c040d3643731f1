// The client's end of one connection to a document's log. It turns the socket's frames into
// requests with answers, verifies and decrypts the entries that arrive, and encrypts and signs
// those that leave. It decides nothing, and never looks into an update, so the backend uses it too.

import { concat, equalBytes, Writer } from '../../../../protocol/core/base/formats/bytes.ts'
import { encode } from '../../../../protocol/core/base/formats/codec.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { SerialQueue, sleep } from '../../../../protocol/core/base/promises.ts'
import { FULL_BUCKET, overdraw, take } from '../../../../protocol/core/base/token-bucket.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import type { SocketEnd } from '../../../../protocol/core/reconnecting-socket/types.ts'
import {
  checkpointBody,
  encodeLogEntry,
  isEdit,
  LOG_START,
  type LogEntry,
  type LogPosition,
  largeEditBody,
  readBlobName,
  readLogPosition,
} from '../../../../protocol/features/documents/entry.ts'
import {
  type DocumentFrame,
  documentFrame,
  ENTRY_LIST,
  FEED_PAGES_IN_FLIGHT,
  type LogPage,
  parseDocumentFrame,
  READ_SUBPROTOCOL_PREFIX,
  RESULTS,
} from '../../../../protocol/features/documents/frames.ts'
import { BLOB_BYTES_MAX, CHUNK_BYTES } from '../../../../protocol/features/documents/limits.ts'
import { type Refusal, SyncFailure } from '../../../../protocol/features/documents/problems.ts'
import { countTokens, REQUEST_RATE } from '../../../../protocol/features/documents/socket-rate.ts'
import type { Answer, LogRow } from '../../../../protocol/features/documents/sync-types.ts'
import { type EdgeAccess, type FeatureSocket, nowMs } from '../../../host/index.ts'
import type { FirstView } from './first-view.ts'
import type { Membership } from './membership.ts'

const PING_INTERVAL_MS = 10_000
/** A request counts as dropped if the edge has had it for this long without answering. */
const ANSWER_TIMEOUT_MS = 15_000

/** If the socket ends for one of these reasons, the client tries again later. */
const TEMPORARY_ENDS: readonly SocketEnd[] = ['superseded', 'pass-refused']

/**
 * How many parts of a blob we request at once. The edge closes a socket that leaves much more than
 * that unread. It tolerates only the smaller number while many clients download slowly.
 */
const PARTS_IN_FLIGHT = { usually: 8, afterInterruption: 2 } as const

/** These frames mean that a feed's posts, or our rights to it, may have changed. */
const OUTDATING_FRAMES = ['feedNews', 'page', 'denied', 'self']

export interface LogListener {
  /** Called for each attempt to connect. Returns its first frame, which is a `read`. */
  onAttempt(connection: LogConnection): Uint8Array

  /** Gets every frame but the answers to requests. */
  onFrame(frame: DocumentFrame): void

  /** The socket reconnects by itself, unless it was refused. */
  onLost(refusal?: Refusal): void
}

export interface LogSocket {
  /** Why the socket is not connected, if that is known. */
  readonly cause: unknown
  close(): void
}

/** Opens the socket to a document's log. The first reads travel in the handshake. */
export function openLogSocket(
  edge: EdgeAccess,
  members: Membership,
  firstView: FirstView,
  listener: LogListener,
): LogSocket {
  const { id, room, tokenScope } = members
  const query = room === undefined ? '' : `?${new URLSearchParams({ room: room.name })}`
  let connection: LogConnection | undefined

  const lose = (refusal?: Refusal) => {
    connection?.close()
    listener.onLost(refusal)
  }

  const socket = edge.createSocket({
    path: `v1/documents/${id}${query}`,
    scope: tokenScope,

    subprotocols: (_pass, joinSubprotocols) => {
      connection = new LogConnection(members, socket, connection)
      const logRead = toBase64url(listener.onAttempt(connection))
      const reads = [logRead, ...connection.expectAnswers(firstView.takeReads())]

      return [...joinSubprotocols, ...reads.map((read) => READ_SUBPROTOCOL_PREFIX + read)]
    },

    onMessage: (bytes) => {
      const frame = parseDocumentFrame(bytes)
      if (frame === undefined || !connection?.isOpen) {
        return
      }

      // The edge sends no welcome, so any valid frame shows that it has accepted the socket.
      socket.markAccepted(PING_INTERVAL_MS)

      if (frame.kind === 'result') {
        connection.receiveAnswer(frame)
      } else {
        connection.noteFrame(frame)
        listener.onFrame(frame)
      }
    },

    onPong: (pingedAtMs) => connection?.reconnectIfUnanswered(pingedAtMs),
    onLost: () => lose(),
    onEnd: (error, reason) =>
      lose({
        error,
        isPermanent: !TEMPORARY_ENDS.includes(reason),
        isBan: reason === 'blacklisted',
      }),
  })

  firstView.startInTurn(() => socket.start())

  return {
    get cause() {
      return socket.cause
    },
    close() {
      connection?.close()
      socket.close()
    },
  }
}

interface Response {
  readonly result: Answer
  readonly payload: Uint8Array
}

/** The verified content of a page. */
export interface PageRows {
  readonly checkpoint: LogRow | undefined
  readonly edits: readonly LogRow[]

  /** True if we have made the checkpoint ourselves. */
  readonly isOwnCheckpoint: boolean
}

interface PageOptions {
  /** If false, all updates are empty. */
  readonly decrypts?: boolean

  /** Merges updates as the author of a checkpoint does. Without it, we download each checkpoint. */
  readonly merge?: (updates: readonly Uint8Array[]) => Uint8Array | undefined
}

/** A signed entry, with the encrypted content that it names if that is too large for it. */
export interface Upload {
  readonly entry: LogEntry
  readonly blob?: Uint8Array
}

export class LogConnection {
  isOpen = true

  /** A number that grows while content arrives. */
  progress = 0

  readonly #members: Membership
  readonly #socket: FeatureSocket

  /** The edge answers requests in their order. */
  readonly #requests: PromiseWithResolvers<Response>[] = []

  /**
   * The requests that went with the handshake, by their frames, until they are used or outdated.
   */
  readonly #earlyRequests = new Map<string, PromiseWithResolvers<Response>>()

  /** Our copy of the edge's token bucket for this socket, and the requests that wait for it. */
  #bucket = FULL_BUCKET
  readonly #paced = { counts: new SerialQueue(), others: new SerialQueue() }

  /** A `read` is answered by a page or a denial. */
  #isReading = false

  /** When we sent the last request or `read`, and when a pong showed that it had arrived. */
  #lastRequest: { readonly sentAtMs: number; arrivedAtMs?: number } | undefined

  /** The content of our last blob, so that we need not download it when its entry comes back. */
  #ownBlob: { readonly entryHash: Uint8Array; readonly update: Uint8Array } | undefined

  /** True once a download has been cut short, on this connection or an earlier one. */
  #wasDownloadInterrupted: boolean

  constructor(members: Membership, socket: FeatureSocket, previous?: LogConnection) {
    this.#wasDownloadInterrupted = previous ? previous.#wasDownloadInterrupted : false
    this.#members = members
    this.#socket = socket
  }

  // ---- frames and requests ----------------------------------------------------------------------

  /**
   * The socket treats a long silence after a frame as a sign that it is dead. With `expectsPage`,
   * it allows time for a large answer.
   */
  send(frame: Uint8Array, expectsPage = false): void {
    const parsed = parseDocumentFrame(frame) as DocumentFrame
    this.#bucket = overdraw(this.#bucket, REQUEST_RATE, countTokens(parsed), nowMs())

    if (parsed.kind === 'read') {
      this.#isReading = true
      this.#lastRequest = { sentAtMs: nowMs() }
    }

    if (this.isOpen) {
      this.#socket.send(frame, expectsPage ? CHUNK_BYTES : 0)
    }
  }

  /** Rejects the requests in flight, and all later ones. */
  close(): void {
    this.isOpen = false
    this.#earlyRequests.clear()
    for (const request of this.#requests.splice(0)) {
      request.reject(new SyncFailure())
    }
  }

  receiveAnswer({ number, payload }: DocumentFrame): void {
    this.#requests.shift()?.resolve({ result: RESULTS[number], payload })
  }

  noteFrame({ kind }: DocumentFrame): void {
    if (kind === 'page' || kind === 'denied') {
      this.#isReading = false
    }

    // An answer that is still to come is newer than this frame.
    for (const [key, request] of OUTDATING_FRAMES.includes(kind) ? this.#earlyRequests : []) {
      if (!this.#requests.includes(request)) {
        this.#earlyRequests.delete(key)
      }
    }
  }

  /**
   * Prepares to send `readFeed` frames with the handshake, and returns those that fit, in
   * base64url. `request` later answers each of them once without asking the edge.
   */
  expectAnswers(frames: readonly Uint8Array[]): string[] {
    const keys = [...new Set(frames.map(toBase64url))].slice(0, FEED_PAGES_IN_FLIGHT)

    for (const key of keys) {
      const request = Promise.withResolvers<Response>()
      request.promise.catch(() => {}) // Nobody may ever ask for it.
      this.#requests.push(request)
      this.#earlyRequests.set(key, request)
    }

    return keys
  }

  /**
   * Call this for each pong. If a quota keeps the object from running, the platform drops our
   * frames but still answers pings. We go by pongs, because they cannot overtake a slow transfer.
   */
  reconnectIfUnanswered(pingedAtMs: number): void {
    const request = this.#isReading || this.#requests.length > 0 ? this.#lastRequest : undefined
    if (request === undefined || pingedAtMs <= request.sentAtMs) {
      return
    }

    request.arrivedAtMs ??= nowMs()
    if (pingedAtMs > request.arrivedAtMs + ANSWER_TIMEOUT_MS) {
      this.#socket.reconnect()
    }
  }

  /** Waits as long as the edge's rate limit requires. A board's badges delay no other request. */
  async request(frame: Uint8Array, expectsPage?: boolean): Promise<Response> {
    const parsed = parseDocumentFrame(frame) as DocumentFrame
    const early = parsed.kind === 'readFeed' && this.#takeEarlyAnswer(frame)
    if (early) {
      return early
    }

    const request = Promise.withResolvers<Response>()

    const sendWhenAllowed = async () => {
      const permit = take(this.#bucket, REQUEST_RATE, countTokens(parsed), nowMs())
      if (!permit.ok && this.isOpen) {
        await sleep(permit.retryAfterMs)
      }

      this.#throwIfClosed()
      this.#requests.push(request)
      this.#lastRequest = { sentAtMs: nowMs() }
      this.send(frame, expectsPage)
    }

    const queue = this.#paced[parsed.kind === 'countFeed' ? 'counts' : 'others']
    queue.run(sendWhenAllowed).catch(request.reject)
    return request.promise
  }

  #takeEarlyAnswer(frame: Uint8Array): Promise<Response> | undefined {
    const key = toBase64url(frame)
    const request = this.#earlyRequests.get(key)
    this.#earlyRequests.delete(key)

    return request?.promise
  }

  #throwIfClosed(): void {
    if (!this.isOpen) {
      throw new SyncFailure()
    }
  }

  /** Resolves once everything that the edge had sent before this call has arrived. */
  roundTrip(): Promise<unknown> {
    return this.request(documentFrame('barrier'))
  }

  // ---- writing ----------------------------------------------------------------------------------

  /** Encrypts, signs and appends an edit. */
  async appendEdit(update: Uint8Array, schema: number): Promise<Answer> {
    const members = this.#members

    // A peer can tell us that the keys have changed before the edge sends us the new ones. The edge
    // would answer `stale` to an edit under the old keys, so we do the same.
    const sealed = await members.keys?.seal('edit', update)
    if (sealed === undefined) {
      return 'stale'
    }
    if (sealed.length > BLOB_BYTES_MAX) {
      return 'too-large'
    }

    if (sealed.length <= CHUNK_BYTES) {
      return this.append({ entry: await members.sign('edit', sealed, { schema }) })
    }

    const body = largeEditBody(await this.#nameBlob(sealed))
    const entry = await members.sign('largeEdit', body, { schema })
    this.#ownBlob = { entryHash: entry.hash, update }

    return this.append({ entry, blob: sealed })
  }

  /** `update` is the log up to `position`. Resolves to undefined if we lack the current keys. */
  async sealCheckpoint(
    update: Uint8Array,
    position: LogPosition,
    schema: number,
  ): Promise<Upload | undefined> {
    const blob = await this.#members.keys?.sealCheckpoint(update)
    if (blob === undefined) {
      return undefined
    }

    const body = checkpointBody(await this.#nameBlob(blob), position)
    const entry = await this.#members.sign('checkpoint', body, { schema })
    this.#ownBlob = { entryHash: entry.hash, update }

    return { entry, blob }
  }

  async #nameBlob(blob: Uint8Array) {
    return { hash: await this.#members.suite.hash.sha256(blob), length: blob.length }
  }

  /**
   * Appends an entry, and uploads its blob if the edge asks for that. A removal needs
   * `firstUnreadSeq`. Once `isWanted` returns false, the upload ends as `stale`.
   */
  async append(
    { entry, blob }: Upload,
    { firstUnreadSeq = 0, isWanted = (): boolean => true } = {},
  ): Promise<Answer> {
    const request = async (frame: Uint8Array) =>
      isWanted() ? (await this.request(frame)).result : 'stale'
    const appendFrame = documentFrame('append', firstUnreadSeq, encodeLogEntry(entry))

    const result = await request(appendFrame)
    if (result !== 'needs-blob' || blob === undefined) {
      return result
    }

    for (let index = 0; index * CHUNK_BYTES < blob.length; index++) {
      const part = blob.subarray(index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES)
      const partResult = await request(documentFrame('upload', index, part))
      if (partResult !== 'ok') {
        return partResult
      }
    }

    return request(appendFrame)
  }

  async appendRun(run: readonly LogEntry[]): Promise<Answer> {
    const payload = encode(ENTRY_LIST, run.map(encodeLogEntry))
    return (await this.request(documentFrame('appendRun', 0, payload))).result
  }

  // ---- reading ----------------------------------------------------------------------------------

  /**
   * Verifies and decrypts a page that follows our `rows`, or that replaces them if it is a restart.
   */
  async openPage(page: LogPage, rows: readonly LogRow[], options: PageOptions): Promise<PageRows> {
    const { decrypts = true, merge } = options
    const { signatures, acl } = this.#members

    // Unless the page is a restart, we have all the entries that its checkpoint replaces.
    const rebuild = (lastSeq: number) => {
      const replaced = rows.filter(({ seq }) => seq <= lastSeq)
      return page.isRestart ? undefined : merge?.(replaced.map(({ update }) => update))
    }

    const toRow = async (entry: LogEntry, position: LogPosition, previous?: Uint8Array) => {
      const { hash, signer, schema } = entry
      const isEmpty = !decrypts || acl.isVoid(entry)
      const update = isEmpty ? NO_BYTES : await this.decrypt(entry, position.seq, rebuild)

      // A digest may be a view of the entry's bytes, which the row must not hold on to.
      const { seq, digest } = position
      return { seq, digest: digest.slice(), previous, source: { hash, signer, schema }, update }
    }

    const checkpointEntry = await this.verifyCheckpoint(page.checkpoint)
    const checkpointEnd = checkpointEntry && readLogPosition(checkpointEntry)
    if (
      checkpointEnd &&
      !page.isRestart &&
      !rows.some((row) => isSamePosition(row, checkpointEnd))
    ) {
      throw new SyncFailure('unverified')
    }

    let position = (page.isRestart ? checkpointEnd : rows.at(-1)) ?? LOG_START
    if (page.after !== position.seq) {
      throw new SyncFailure()
    }

    // We verify the edits while the checkpoint is on its way.
    const isOwnCheckpoint = checkpointEntry !== undefined && this.#isOwnBlob(checkpointEntry)
    const [checkpoint, entries] = await Promise.all([
      checkpointEnd && toRow(checkpointEntry, checkpointEnd),
      this.verifyEdits(page.entries),
    ])

    const edits: LogRow[] = []
    for (const entry of entries) {
      const previous = position.digest
      position = await signatures.positionAfter(position, entry)
      edits.push(await toRow(entry, position, previous))
    }

    // The next connection continues from what the caller has now, so it must not add these.
    this.#throwIfClosed()
    this.progress += 1

    return { checkpoint, edits, isOwnCheckpoint }
  }

  /** Resolves to undefined if there is no checkpoint. */
  async verifyCheckpoint(bytes: Uint8Array): Promise<LogEntry | undefined> {
    const encoded = bytes.length > 0 ? [bytes] : []
    const [entry] = await this.#verify(encoded, ({ kind }) => kind === 'checkpoint')

    return entry
  }

  verifyEdits(encoded: readonly Uint8Array[]): Promise<LogEntry[]> {
    return this.#verify(encoded, isEdit)
  }

  async #verify(encoded: readonly Uint8Array[], isExpected: (entry: LogEntry) => boolean) {
    const { signatures } = this.#members
    const entries = await Promise.all(encoded.map((bytes) => signatures.parse(bytes)))

    if (!entries.every(isExpected) || !(await signatures.verifyLogEntries(entries))) {
      throw new SyncFailure('unverified')
    }

    return entries
  }

  #isOwnBlob({ hash }: LogEntry): boolean {
    return this.#ownBlob !== undefined && equalBytes(this.#ownBlob.entryHash, hash)
  }

  /**
   * Every member treats content that does not decrypt as empty, so that it cannot block the log.
   * `rebuild` returns what a checkpoint should contain, if we can tell.
   */
  async decrypt(
    entry: LogEntry,
    seq: number,
    rebuild?: (lastSeq: number) => Uint8Array | undefined,
  ): Promise<Uint8Array> {
    const ownBlob = this.#ownBlob
    if (ownBlob !== undefined && this.#isOwnBlob(entry)) {
      this.#ownBlob = undefined
      return ownBlob.update
    }

    const { epochs, acl } = this.#members
    const keys = epochs[acl.epochAt(entry.version)]
    if (keys === undefined) {
      throw new SyncFailure('unverified')
    }

    // The edge and every member that downloads a blob check it against this hash. If ours matches,
    // we thus have exactly what they get. A hash of the content would only be the writer's claim.
    const expected = entry.kind === 'checkpoint' ? rebuild?.(seq) : undefined
    if (expected !== undefined) {
      const { hash } = await this.#nameBlob(await keys.sealCheckpoint(expected))
      if (equalBytes(hash, readBlobName(entry).hash)) {
        return expected
      }
    }

    const sealed = entry.kind === 'edit' ? entry.body : await this.#download(entry, seq)
    return (await keys.open(isEdit(entry) ? 'edit' : 'checkpoint', sealed)) ?? NO_BYTES
  }

  async #download(entry: LogEntry, seq: number): Promise<Uint8Array> {
    const { length, hash } = readBlobName(entry)
    const kind = entry.kind === 'checkpoint' ? 'downloadCheckpoint' : 'download'
    const partCount = Math.ceil(Math.min(length, BLOB_BYTES_MAX) / CHUNK_BYTES)
    const parts: Uint8Array[] = []
    let nextIndex = 0

    const fetchParts = async () => {
      for (let index = nextIndex++; index < partCount; index = nextIndex++) {
        const frame = documentFrame(kind, seq, new Writer().u32(index).done())
        const { result, payload } = await this.request(frame, true)

        // A checkpoint has replaced the blob.
        if (result !== 'ok') {
          throw new SyncFailure()
        }

        // The next part may be one that we have requested long ago.
        this.#socket.expectBytes(CHUNK_BYTES)
        parts[index] = payload
        this.progress += 1
      }
    }

    const inFlight = PARTS_IN_FLIGHT[this.#wasDownloadInterrupted ? 'afterInterruption' : 'usually']
    await Promise.all(Array.from({ length: inFlight }, fetchParts)).catch((error) => {
      this.#wasDownloadInterrupted = true
      throw error
    })

    const blob = concat(parts)
    if (!equalBytes(await this.#members.suite.hash.sha256(blob), hash)) {
      throw new SyncFailure()
    }

    return blob
  }
}

function isSamePosition(one: LogPosition, other: LogPosition): boolean {
  return one.seq === other.seq && equalBytes(one.digest, other.digest)
}
