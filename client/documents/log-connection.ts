// One socket to a document's log, as requests and answers. A request rejects when the socket is lost.

import { Writer } from '../../protocol/core/base/bytes.ts'
import { concat } from '../../protocol/core/crypto/suite.ts'
import { type BlobName, encodeLogEntry, type LogEntry } from '../../protocol/documents/entry.ts'
import {
  type DocumentFrame,
  documentFrame,
  RESULTS,
  type RequestResult,
} from '../../protocol/documents/frames.ts'
import { BLOB_BYTES_MAX, CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import type { DocumentProblem } from './api.ts'

/** Ends a connection. Without a problem, the next one starts soon. */
export class SyncFailure extends Error {
  readonly problem: DocumentProblem | undefined

  constructor(problem?: DocumentProblem) {
    super(problem)
    this.problem = problem
  }
}

export class LogConnection {
  isOpen = true
  readonly pages = { received: 0, read: 0, beforeStale: 0 }
  readonly #send: (frame: Uint8Array) => void
  #answer: PromiseWithResolvers<DocumentFrame> | undefined

  constructor(send: (frame: Uint8Array) => void) {
    this.#send = send
  }

  /** True until the client has read the pages that made its last request stale. */
  get isBehind(): boolean {
    return this.pages.read < this.pages.beforeStale
  }

  /** Throws if the socket is lost, so that its tasks change nothing more. */
  check(): void {
    if (!this.isOpen) throw new SyncFailure()
  }

  send(frame: Uint8Array): void {
    if (this.isOpen) this.#send(frame)
  }

  answered(frame: DocumentFrame): void {
    if (RESULTS[frame.number] === 'stale') this.pages.beforeStale = this.pages.received
    this.#answer?.resolve(frame)
  }

  close(): void {
    this.isOpen = false
    this.#answer?.reject(new SyncFailure())
  }

  /** Uploads the blob only if the edge asks for it. */
  async append(entry: LogEntry, blob?: Uint8Array, unreadSeq = 0): Promise<RequestResult | undefined> {
    const append = async () =>
      RESULTS[(await this.#request('append', unreadSeq, encodeLogEntry(entry))).number]
    const result = await append()
    if (result !== 'needs-blob' || blob === undefined) return result
    for (let index = 0; index * CHUNK_BYTES < blob.length; index++) {
      const part = blob.subarray(index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES)
      const uploaded = RESULTS[(await this.#request('upload', index, part)).number]
      if (uploaded !== 'ok') return uploaded
    }
    return append()
  }

  /** Seq 0 is the checkpoint. The caller checks the hash. */
  async download(seq: number, { length }: BlobName): Promise<Uint8Array> {
    const parts: Uint8Array[] = []
    while (parts.length * CHUNK_BYTES < Math.min(length, BLOB_BYTES_MAX)) {
      const { number, payload } = await this.#request('download', seq, new Writer().u32(parts.length).done())
      // A new checkpoint has replaced the blob.
      if (RESULTS[number] !== 'ok') throw new SyncFailure()
      parts.push(payload)
    }
    return concat(parts)
  }

  #request(kind: DocumentFrame['kind'], number: number, payload: Uint8Array): Promise<DocumentFrame> {
    this.check()
    this.#answer = Promise.withResolvers()
    this.#send(documentFrame(kind, number, payload))
    return this.#answer.promise
  }
}
