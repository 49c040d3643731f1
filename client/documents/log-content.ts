// Verifies and decrypts the log pages that the edge sends. It also builds the signed entries and
// checkpoint votes that we send to the edge.

import { concat, equalBytes, Writer } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { Hash } from '../../protocol/core/crypto/suite.ts'
import {
  type BlobName,
  blobBody,
  blobOf,
  encodeLogEntry,
  isEdit,
  LOG_START,
  type LogEntry,
  type LogPosition,
  positionOf,
} from '../../protocol/documents/entry.ts'
import {
  type DocumentFrame,
  documentFrame,
  type LogPage,
  RESULTS,
  type RequestResult,
} from '../../protocol/documents/frames.ts'
import { BLOB_BYTES_MAX, CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import type { DeviceLog, LogRow } from './device-log.ts'
import type { Membership } from './membership.ts'
import type { DocumentProblem } from './problems.ts'
import { Coverage, mergeLog } from './updates.ts'

/**
 * Thrown to end the current connection. If `problem` is undefined, the client reconnects after a
 * short delay.
 */
export class SyncFailure extends Error {
  readonly problem: DocumentProblem | undefined

  constructor(problem?: DocumentProblem) {
    super(problem)
    this.problem = problem
  }
}

/** Matches requests to responses on one socket. A request rejects if the socket is lost. */
export class LogConnection {
  isOpen = true
  readonly pages = { received: 0, read: 0, beforeStale: 0, beforeResult: 0 }
  readonly #send: (frame: Uint8Array) => void
  #response: PromiseWithResolvers<DocumentFrame> | undefined

  constructor(send: (frame: Uint8Array) => void) {
    this.#send = send
  }

  /**
   * True if the edge rejected a request as stale, and the client has not yet read the log pages
   * that arrived before that rejection.
   */
  get isBehind(): boolean {
    return this.pages.read < this.pages.beforeStale
  }

  /** True once the client has read the pages that arrived before the edge's latest response. */
  get hasReadToResult(): boolean {
    return this.pages.read >= this.pages.beforeResult
  }

  /**
   * Throws if the socket has been lost, which stops this connection's tasks from making further
   * changes.
   */
  check(): void {
    if (!this.isOpen) throw new SyncFailure()
  }

  send(frame: Uint8Array): void {
    if (this.isOpen) this.#send(frame)
  }

  receiveResult(frame: DocumentFrame): void {
    if (RESULTS[frame.number] === 'stale') this.pages.beforeStale = this.pages.received
    this.pages.beforeResult = this.pages.received
    this.#response?.resolve(frame)
  }

  close(): void {
    this.isOpen = false
    this.#response?.reject(new SyncFailure())
  }

  /** Resolves once everything that the edge had sent before this call has arrived. */
  async barrier(): Promise<void> {
    await this.#request('barrier', 0, NO_BYTES)
  }

  /** Appends an entry to the edge's log. Its blob is only uploaded if the edge requests it. */
  async append(
    entry: LogEntry,
    blob?: Uint8Array,
    unreadSeq = 0,
  ): Promise<RequestResult | undefined> {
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

  /**
   * Downloads the blob of a large edit, or the checkpoint if `seq` is 0. The caller must check the
   * hash.
   */
  async download(seq: number, { length }: BlobName): Promise<Uint8Array> {
    const parts: Uint8Array[] = []
    while (parts.length * CHUNK_BYTES < Math.min(length, BLOB_BYTES_MAX)) {
      const { number, payload } = await this.#request(
        'download',
        seq,
        new Writer().u32(parts.length).done(),
      )
      // A new checkpoint has replaced the blob.
      if (RESULTS[number] !== 'ok') throw new SyncFailure()
      parts.push(payload)
    }
    return concat(parts)
  }

  #request(
    kind: DocumentFrame['kind'],
    number: number,
    payload: Uint8Array,
  ): Promise<DocumentFrame> {
    this.check()
    this.#response = Promise.withResolvers()
    this.#send(documentFrame(kind, number, payload))
    return this.#response.promise
  }
}

const sourceOf = ({ hash, signer, schema }: LogEntry) => ({ hash, signer, schema })

export class LogContent {
  readonly #hash: Hash
  readonly #membership: Membership
  readonly #device: DeviceLog
  /** This client's last large edit, cached so that it does not have to be downloaded again. */
  #uploaded: Uint8Array | undefined

  constructor(hash: Hash, membership: Membership, device: DeviceLog) {
    this.#hash = hash
    this.#membership = membership
    this.#device = device
  }

  /** True if removing a member has invalidated rows that this device had already accepted. */
  get hasVoidRows(): boolean {
    const { roster } = this.#membership
    return this.#device.rows.some(
      ({ update, sources }) => update.length > 0 && sources.some((source) => roster.isVoid(source)),
    )
  }

  /**
   * The highest schema version in the log. Only current writers count, so a malicious writer cannot
   * keep the document read-only after it has been removed.
   */
  get schema(): number {
    const { slots, version } = this.#membership.roster
    let highest = 0
    for (const { sources } of this.#device.rows)
      for (const { schema, signer } of sources)
        if (
          schema > highest &&
          slots[signer]?.role !== 'read' &&
          (slots[signer]?.until ?? 0) > version
        )
          highest = schema
    return highest
  }

  /** Verifies a page, adds it to the device's log, and resolves to its updates. */
  async read(connection: LogConnection, page: LogPage): Promise<Uint8Array[]> {
    const { signatures } = this.#membership
    const device = this.#device
    const checkpoint =
      page.votes.length > 0 ? await this.#readCheckpoint(connection, page) : undefined
    let position: LogPosition = page.isRestart ? (checkpoint ?? LOG_START) : device.position
    if (page.after !== position.seq) throw new SyncFailure()
    const entries = await Promise.all(page.entries.map((bytes) => signatures.parse(bytes)))
    if (!entries.every(isEdit) || !(await signatures.verify(entries)))
      throw new SyncFailure('unverified')
    const rows: LogRow[] = []
    for (const entry of entries) {
      const previous = position.digest
      position = await signatures.advance(position, entry)
      const update = await this.#open('edit', [entry], () =>
        entry.kind === 'edit'
          ? entry.body
          : this.#blob(connection, position.seq, entry, this.#uploaded),
      )
      rows.push({ ...position, previous, sources: [sourceOf(entry)], update })
    }
    connection.check()
    if (page.isRestart || checkpoint) device.restart(checkpoint, !page.isRestart)
    device.extend(rows)
    return [...(checkpoint ? [checkpoint] : []), ...rows].map(({ update }) => update)
  }

  async append(
    connection: LogConnection,
    update: Uint8Array,
    schema: number,
  ): Promise<RequestResult | undefined> {
    const membership = this.#membership
    const sealed = await membership.keys?.seal('edit', update)
    if (sealed === undefined || sealed.length > BLOB_BYTES_MAX) return 'over-quota'
    if (sealed.length <= CHUNK_BYTES)
      return connection.append(await membership.sign('edit', sealed, { schema }))
    this.#uploaded = sealed
    const body = blobBody({ hash: await this.#hash.sha256(sealed), length: sealed.length })
    return connection.append(await membership.sign('largeEdit', body, { schema }), sealed)
  }

  /** Computes the checkpoint that ends at this seq, and signs its hash. */
  async vote(connection: LogConnection, seq: number): Promise<RequestResult | undefined> {
    const position = this.#device.rows.find((row) => row.seq === seq)
    const blob = position && (await this.#checkpointAt(seq, this.#membership.roster.version))
    if (blob === undefined) return 'stale'
    const body = blobBody({ hash: await this.#hash.sha256(blob), length: blob.length }, position)
    return connection.append(
      await this.#membership.sign('vote', body, { schema: this.schema }),
      blob,
    )
  }

  async #readCheckpoint(connection: LogConnection, page: LogPage): Promise<LogRow> {
    const { signatures, roster } = this.#membership
    const votes = await Promise.all(page.votes.map((bytes) => signatures.parse(bytes)))
    const [first, second] = votes
    if (!first || !second || !roster.confirms(first, second) || !(await signatures.verify(votes)))
      throw new SyncFailure('unverified')
    const { seq, digest } = positionOf(first)
    if (
      !page.isRestart &&
      !this.#device.rows.some((row) => row.seq === seq && equalBytes(row.digest, digest))
    )
      throw new SyncFailure('unverified')
    // A client that has all the entries can compute the checkpoint instead of downloading it.
    const update = await this.#open('checkpoint', [first, second], async () => {
      const own = page.isRestart ? undefined : await this.#checkpointAt(seq, first.version)
      return this.#blob(connection, 0, first, own)
    })
    return {
      seq,
      digest: digest.slice(),
      previous: undefined,
      sources: [first, second].map(sourceOf),
      update,
    }
  }

  async #checkpointAt(seq: number, version: number): Promise<Uint8Array | undefined> {
    const { epochs, roster } = this.#membership
    const device = this.#device
    const merge = () =>
      mergeLog(device.rows.filter((row) => row.seq <= seq).map(({ update }) => update))
    let state = merge()
    if (state === undefined) device.dropHarmful()
    state ??= merge()
    return state && epochs[roster.epochAt(version)]?.sealCheckpoint(state)
  }

  async #blob(
    connection: LogConnection,
    seq: number,
    entry: LogEntry,
    known?: Uint8Array,
  ): Promise<Uint8Array> {
    const name = blobOf(entry)
    const isNamed = async (blob: Uint8Array) => equalBytes(await this.#hash.sha256(blob), name.hash)
    if (known !== undefined && (await isNamed(known))) return known
    const blob = await connection.download(seq, name)
    if (!(await isNamed(blob))) throw new SyncFailure()
    return blob
  }

  /**
   * Decrypts an entry or a checkpoint. Every member treats content that cannot be decrypted or
   * decoded as empty, so such content cannot block the log.
   */
  async #open(
    use: 'edit' | 'checkpoint',
    sources: readonly [LogEntry, ...LogEntry[]],
    sealed: () => Uint8Array | Promise<Uint8Array>,
  ): Promise<Uint8Array> {
    const { epochs, roster } = this.#membership
    if (sources.some((source) => roster.isVoid(source))) return NO_BYTES
    const keys = epochs[roster.epochAt(sources[0].version)]
    if (keys === undefined) throw new SyncFailure('unverified')
    const update = await keys.open(use, await sealed())
    return update && Coverage.of(update) ? update : NO_BYTES
  }
}
