// Turns pages from the edge into verified rows of the device's log, and updates into entries and votes.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { Hash } from '../../protocol/core/crypto/suite.ts'
import {
  blobBody,
  blobOf,
  isEdit,
  LOG_START,
  type LogEntry,
  type LogPosition,
  NO_BYTES,
  positionOf,
} from '../../protocol/documents/entry.ts'
import type { LogPage, RequestResult } from '../../protocol/documents/frames.ts'
import { BLOB_BYTES_MAX, CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import type { DeviceLog, LogRow } from './device-log.ts'
import { type LogConnection, SyncFailure } from './log-connection.ts'
import type { Membership } from './membership.ts'
import { Coverage, mergeLog } from './updates.ts'

const sourceOf = ({ hash, signer, schema }: LogEntry) => ({ hash, signer, schema })

export class LogContent {
  readonly #hash: Hash
  readonly #membership: Membership
  readonly #device: DeviceLog
  /** The last large edit of this client, so that it is not downloaded again. */
  #uploaded: Uint8Array | undefined

  constructor(hash: Hash, membership: Membership, device: DeviceLog) {
    this.#hash = hash
    this.#membership = membership
    this.#device = device
  }

  /** Returns true if a removal has made rows void that this device had accepted. */
  get hasVoidRows(): boolean {
    const { roster } = this.#membership
    return this.#device.rows.some(
      ({ update, sources }) => update.length > 0 && sources.some((source) => roster.isVoid(source)),
    )
  }

  /** The highest schema in the log. Only present writers count, so removing a hostile one ends the schema that it claimed. */
  get schema(): number {
    const { slots, version } = this.#membership.roster
    let highest = 0
    for (const { sources } of this.#device.rows)
      for (const { schema, signer } of sources)
        if (schema > highest && slots[signer]?.role !== 'read' && (slots[signer]?.until ?? 0) > version)
          highest = schema
    return highest
  }

  /** Adds a page to the device's log. Resolves to its updates. */
  async read(connection: LogConnection, page: LogPage): Promise<Uint8Array[]> {
    const { signatures } = this.#membership
    const device = this.#device
    const checkpoint = page.votes.length > 0 ? await this.#readCheckpoint(connection, page) : undefined
    let position: LogPosition = page.isRestart ? (checkpoint ?? LOG_START) : device.position
    if (page.after !== position.seq) throw new SyncFailure()
    const entries = await Promise.all(page.entries.map((bytes) => signatures.parse(bytes)))
    if (!entries.every(isEdit) || !(await signatures.verify(entries))) throw new SyncFailure('unverified')
    const rows: LogRow[] = []
    for (const entry of entries) {
      const previous = position.digest
      position = await signatures.advance(position, entry)
      const update = await this.#open('edit', [entry], () =>
        entry.kind === 'edit' ? entry.body : this.#blob(connection, position.seq, entry, this.#uploaded),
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
    return connection.append(await this.#membership.sign('vote', body, { schema: this.schema }), blob)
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
    // A client that has all entries computes the checkpoint, and needs no download.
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
    const merge = () => mergeLog(device.rows.filter((row) => row.seq <= seq).map(({ update }) => update))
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

  /** Content that does not decrypt or decode is void for all members alike, and blocks nothing. */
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
