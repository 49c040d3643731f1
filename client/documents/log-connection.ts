// One connection to a document's *log*, the sequence of encrypted edits that the edge stores.
// log-sync.ts creates one for each attempt to connect. It turns the socket's frames into requests
// with responses, and transfers large blobs in parts.
//
// The edge sends the log in *pages*, and a *seq* numbers its entries. A *blob* is an edit or a
// snapshot that is too large for an entry. At most one request is in flight at a time.

import { concat, Writer } from '../../protocol/core/base/bytes.ts'
import { decode, encode, u64 } from '../../protocol/core/base/codec.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { encodeLogEntry, type LogEntry, readBlobName } from '../../protocol/documents/entry.ts'
import {
  type DocumentFrame,
  documentFrame,
  ENTRY_LIST,
  RESULTS,
  type RequestResult,
  VERSION_PAGE,
  type VersionPage,
} from '../../protocol/documents/frames.ts'
import { BLOB_BYTES_MAX, CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import type { SyncProblem } from '../../protocol/documents/sync-state.ts'

/**
 * Thrown to end the current connection. If `problem` is undefined, the client reconnects after a
 * short delay.
 */
export class SyncFailure extends Error {
  readonly problem: SyncProblem | undefined

  constructor(problem?: SyncProblem) {
    super(problem)
    this.problem = problem
  }
}

/** Runs one step of a longer exchange, once the connection is free for it. */
export type RunStep = <Result>(step: () => Promise<Result>) => Promise<Result>

/** The requests whose response can be as large as a part of a blob. */
const DOWNLOADS: readonly DocumentFrame['kind'][] = [
  'download',
  'downloadCheckpoint',
  'readVersion',
]

/** `responseBytes` is how large the response may be, if it is a page or a download. */
type SendFrame = (frame: Uint8Array, responseBytes?: number) => void

interface AppendOptions {
  readonly blob?: Uint8Array | undefined
  /** The first seq that we have not read. The edge refuses a removal if its log has that entry. */
  readonly unreadSeq?: number
  /** Lets other requests run between the steps of an upload. */
  readonly runStep?: RunStep
}

/** Matches requests to responses on one socket. A request rejects if the socket is lost. */
export class LogConnection {
  #isOpen = true
  #downloadedPartCount = 0
  /**
   * A response is handled as soon as it arrives, but pages wait in a queue until log-reader.ts
   * reads them. These counts tell whether it has read all pages that arrived before a response. The
   * response `stale` means that a request was based on an outdated state of the document.
   */
  readonly #pages = {
    received: 0,
    read: 0,
    /** How many had been received when the edge last answered `stale`. */
    beforeStale: 0,
    /** How many had been received when the edge last answered any request. */
    beforeResult: 0,
  }
  readonly #send: SendFrame
  #response: PromiseWithResolvers<DocumentFrame> | undefined

  constructor(send: SendFrame) {
    this.#send = send
  }

  get isOpen(): boolean {
    return this.#isOpen
  }

  /** How many pages and parts of blobs have arrived. */
  get progress(): number {
    return this.#pages.received + this.#downloadedPartCount
  }

  /**
   * True if the edge rejected a request as stale, and the client has not yet read the log pages
   * that arrived before that rejection.
   */
  get isBehind(): boolean {
    return this.#pages.read < this.#pages.beforeStale
  }

  /** True once the client has read the pages that arrived before the edge's latest response. */
  get hasReadEarlierPages(): boolean {
    return this.#pages.read >= this.#pages.beforeResult
  }

  /**
   * Throws if the socket has been lost, which stops this connection's tasks from making further
   * changes.
   */
  throwIfClosed(): void {
    if (!this.isOpen) {
      throw new SyncFailure()
    }
  }

  send(frame: Uint8Array): void {
    if (this.isOpen) {
      this.#send(frame)
    }
  }

  requestPage(readFrame: Uint8Array): void {
    if (this.isOpen) {
      this.#send(readFrame, CHUNK_BYTES)
    }
  }

  countReceivedPage(): void {
    this.#pages.received++
  }

  countReadPage(): void {
    this.#pages.read++
  }

  /** Handles the response to the request in flight. Its `number` is an index into `RESULTS`. */
  receiveResult(frame: DocumentFrame): void {
    if (RESULTS[frame.number] === 'stale') {
      this.#pages.beforeStale = this.#pages.received
    }

    this.#pages.beforeResult = this.#pages.received
    this.#response?.resolve(frame)
  }

  close(): void {
    this.#isOpen = false
    this.#response?.reject(new SyncFailure())
  }

  /** Resolves once everything that the edge had sent before this call has arrived. */
  async roundTrip(): Promise<void> {
    await this.#request('barrier', 0, NO_BYTES)
  }

  /** Appends an entry to the edge's log. Its blob is only uploaded if the edge requests it. */
  async append(
    entry: LogEntry,
    { blob, unreadSeq = 0, runStep = (step) => step() }: AppendOptions = {},
  ): Promise<RequestResult | undefined> {
    const request = async (kind: DocumentFrame['kind'], number: number, payload: Uint8Array) => {
      const response = await runStep(() => this.#request(kind, number, payload))
      return RESULTS[response.number]
    }
    const appendEntry = () => request('append', unreadSeq, encodeLogEntry(entry))

    const result = await appendEntry()
    if (result !== 'needs-blob' || blob === undefined) {
      return result
    }

    for (let index = 0; index * CHUNK_BYTES < blob.length; index++) {
      const part = blob.subarray(index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES)
      const partResult = await request('upload', index, part)
      if (partResult !== 'ok') {
        return partResult
      }
    }

    return appendEntry()
  }

  /** Appends a series of membership entries, of which only the last needs a signature. */
  async appendRun(run: readonly LogEntry[]): Promise<RequestResult | undefined> {
    const payload = encode(ENTRY_LIST, run.map(encodeLogEntry))
    const { number } = await this.#request('appendRun', 0, payload)
    return RESULTS[number]
  }

  async readVersion(dateMs: number, afterSeq: number): Promise<VersionPage> {
    const { number, payload } = await this.#request('readVersion', afterSeq, encode(u64, dateMs))
    if (RESULTS[number] !== 'ok') {
      throw new WaypostError('not-allowed', 'only an admin can read earlier versions')
    }

    if (payload.length === 0) {
      const problem = 'the edge has no version of the document that is so old'
      throw new WaypostError('not-found', problem, { hint: 'Try a later date.' })
    }

    return decode(VERSION_PAGE, payload)
  }

  /** Downloads the blob of a large edit or a checkpoint. The caller must check the hash. */
  async download(seq: number, entry: LogEntry): Promise<Uint8Array> {
    const { length } = readBlobName(entry)
    const kind = entry.kind === 'checkpoint' ? 'downloadCheckpoint' : 'download'
    const parts: Uint8Array[] = []

    while (parts.length * CHUNK_BYTES < Math.min(length, BLOB_BYTES_MAX)) {
      const index = new Writer().u32(parts.length).done()
      const { number, payload } = await this.#request(kind, seq, index)

      // A new checkpoint has replaced the blob.
      if (RESULTS[number] !== 'ok') {
        throw new SyncFailure()
      }

      parts.push(payload)
      this.#downloadedPartCount += 1
    }

    return concat(parts)
  }

  /** Depending on the kind, `number` is a seq or the index of a part. It is 0 if unused. */
  #request(
    kind: DocumentFrame['kind'],
    number: number,
    payload: Uint8Array,
  ): Promise<DocumentFrame> {
    this.throwIfClosed()
    this.#response = Promise.withResolvers()

    const responseBytes = DOWNLOADS.includes(kind) ? CHUNK_BYTES : 0
    this.#send(documentFrame(kind, number, payload), responseBytes)

    return this.#response.promise
  }
}
