// One connection to a document's *log*, the sequence of encrypted edits that the edge stores. It
// turns the socket's frames into requests with responses. A *seq* is the number of a log entry. A
// *blob* is an edit or a snapshot that is too large for an entry, and travels in parts.
//
// Responses carry no id, so a caller must await each request before it makes the next. The task
// queue in log-connector.ts ensures that.

import { concat, Writer } from '../../protocol/core/base/bytes.ts'
import { decode, encode, u64 } from '../../protocol/core/base/codec.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { encodeLogEntry, type LogEntry } from '../../protocol/documents/entry.ts'
import { readBlobName } from '../../protocol/documents/entry-bodies.ts'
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
import { PageCounter } from './page-counter.ts'
import { SyncFailure } from './sync-failure.ts'

/**
 * Calls `send` for one request of a longer exchange, once the connection is free for it. To end the
 * exchange instead, it resolves to a refusal of its own, such as `stale`.
 */
export type RunRequest = (send: () => Promise<ResultIfKnown>) => Promise<ResultIfKnown>

/**
 * The socket treats a long silence after a frame as a sign that it is dead. `responseBytes` makes
 * it allow time for a response of that size.
 */
type SendFrame = (frame: Uint8Array, responseBytes?: number) => void

/** Undefined if the edge has answered with a code that this version does not know. */
type ResultIfKnown = RequestResult | undefined

interface EdgeResponse {
  readonly result: ResultIfKnown
  readonly payload: Uint8Array
}

interface AppendOptions {
  readonly blob?: Uint8Array | undefined
  /**
   * The first seq that we have not read. The edge removes a member only for a client that has read
   * the whole log. Other entries can leave this out.
   */
  readonly unreadSeq?: number
  /** Pass this to let other requests run between the parts of a long upload. */
  readonly runRequest?: RunRequest
}

export class LogConnection {
  /** Counts the pages in which the edge sends the log. */
  readonly pages = new PageCounter()
  readonly #send: SendFrame
  #isOpen = true
  #downloadedPartCount = 0
  #response: PromiseWithResolvers<EdgeResponse> | undefined

  constructor(send: SendFrame) {
    this.#send = send
  }

  get isOpen(): boolean {
    return this.#isOpen
  }

  /** How many pages and parts of blobs have arrived. */
  get progress(): number {
    return this.pages.receivedCount + this.#downloadedPartCount
  }

  /** Stops a task from making further changes once its connection has been lost. */
  throwIfClosed(): void {
    if (!this.isOpen) {
      throw SyncFailure.reconnect('connection lost')
    }
  }

  /** Rejects the request in flight, and all later ones. */
  close(): void {
    this.#isOpen = false
    this.#response?.reject(SyncFailure.reconnect('connection lost'))
  }

  /** Sends a frame without waiting for a response. */
  send(frame: Uint8Array): void {
    if (this.isOpen) {
      this.#send(frame)
    }
  }

  /** Like `send`, but expects a large page in return. */
  requestPage(readFrame: Uint8Array): void {
    if (this.isOpen) {
      this.#send(readFrame, CHUNK_BYTES)
    }
  }

  /** Handles the response to the request in flight. */
  receiveResult({ number: resultCode, payload }: DocumentFrame): void {
    const result = RESULTS[resultCode]
    this.pages.recordResponse({ isStale: result === 'stale' })
    this.#response?.resolve({ result, payload })
  }

  // ---- requests ---------------------------------------------------------------------------------

  /** Resolves once everything that the edge had sent before this call has arrived. */
  async roundTrip(): Promise<void> {
    await this.#request(documentFrame('barrier'))
  }

  /** Appends an entry to the edge's log. Its blob is only uploaded if the edge requests it. */
  async append(
    entry: LogEntry,
    { blob, unreadSeq, runRequest = (send) => send() }: AppendOptions = {},
  ): Promise<ResultIfKnown> {
    const request = (frame: Uint8Array) =>
      runRequest(async () => (await this.#request(frame)).result)
    const appendEntry = () => request(documentFrame('append', unreadSeq, encodeLogEntry(entry)))

    const result = await appendEntry()
    if (result !== 'needs-blob' || blob === undefined) {
      return result
    }

    for (let partIndex = 0; partIndex * CHUNK_BYTES < blob.length; partIndex++) {
      const part = blob.subarray(partIndex * CHUNK_BYTES, (partIndex + 1) * CHUNK_BYTES)
      const partResult = await request(documentFrame('upload', partIndex, part))
      if (partResult !== 'ok') {
        return partResult
      }
    }

    return appendEntry()
  }

  /** Appends a series of membership entries, of which only the last needs a signature. */
  async appendRun(run: readonly LogEntry[]): Promise<ResultIfKnown> {
    const payload = encode(ENTRY_LIST, run.map(encodeLogEntry))
    const { result } = await this.#request(documentFrame('appendRun', undefined, payload))
    return result
  }

  /** Downloads the next page of the document as it was at this date. */
  async readVersion(dateMs: number, afterSeq: number): Promise<VersionPage> {
    const frame = documentFrame('readVersion', afterSeq, encode(u64, dateMs))
    const { result, payload } = await this.#request(frame, CHUNK_BYTES)

    // The edge has no other reason to refuse this request.
    if (result !== 'ok') {
      throw new WaypostError('not-allowed', 'only an admin can read earlier versions', {
        hint: 'Check `document.role` first.',
      })
    }

    if (payload.length === 0) {
      const problem = 'the edge has no version of the document that is so old'
      throw new WaypostError('not-found', problem, { hint: 'Try a later date.' })
    }

    return decode(VERSION_PAGE, payload)
  }

  /** Downloads the blob of a large edit or a snapshot. The caller must check the hash. */
  async download(seq: number, entry: LogEntry): Promise<Uint8Array> {
    const { length } = readBlobName(entry)
    const kind = entry.kind === 'checkpoint' ? 'downloadCheckpoint' : 'download'
    const parts: Uint8Array[] = []

    while (parts.length * CHUNK_BYTES < Math.min(length, BLOB_BYTES_MAX)) {
      const partIndex = new Writer().u32(parts.length).done()
      const frame = documentFrame(kind, seq, partIndex)
      const { result, payload } = await this.#request(frame, CHUNK_BYTES)
      if (result !== 'ok') {
        throw SyncFailure.reconnect('a snapshot has replaced the blob')
      }

      parts.push(payload)
      this.#downloadedPartCount += 1
    }

    return concat(parts)
  }

  #request(frame: Uint8Array, responseBytes?: number): Promise<EdgeResponse> {
    this.throwIfClosed()
    this.#response = Promise.withResolvers()
    this.#send(frame, responseBytes)

    return this.#response.promise
  }
}
