// Decides which envelopes a mailbox stores, when it pushes them to the owner, and when it deletes
// them. The host is durable-objects/mail/envelope-queue.ts. The Durable Object verifies that a
// sender may write before the machine sees the request. Only an envelope's metadata, its entry,
// stays in memory.
//
// Invariants
// 1. A put succeeds only if its envelope is stored, or was stored earlier and has since been
//    acknowledged or has expired.
// 2. An envelope is deleted only when the owner acknowledges it or when it expires.
// 3. No stored envelope is skipped, even across restarts: it is either in flight or will be pushed.
// 4. An expired envelope is never pushed, read or counted, even if the alarm is late.
// 5. Memory is updated only after the store has succeeded, so a failed write changes nothing.
// 6. For each priority, accepted = acknowledged + expired + stored, even across restarts.

import { BoundedMap } from '../../core/base/containers/bounded-map.ts'
import { PRIORITIES } from '../../core/base/containers/priority-queue.ts'
import * as t from '../../core/base/formats/codec.ts'
import { toMapKey } from '../../core/base/formats/encoding.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { HOUR_MS, MIB, NEVER } from '../../core/base/units.ts'
import { addMetric, type Metrics } from '../../core/edge/metrics.ts'
import type { MailRefusal } from '../put-request.ts'
import { CURSOR_CODEC, OwnerConnection, ReadPosition, SEQ_LIMIT } from './cursor.ts'
import { EnvelopeIndex } from './envelope-index.ts'
import { MAILBOX_FULL_RETRY_MS, MAILBOX_PAGE_ENVELOPES_MAX } from './limits.ts'
import type { MailboxTotals } from './monitor.ts'
import {
  allowedTtlMs,
  checkSizes,
  computeExpiry,
  type MailboxConfig,
  PutRateLimits,
  refused,
} from './put-limits.ts'
import type {
  Amount,
  EnvelopeEntry,
  EnvelopeStore,
  MailboxEffect,
  MailboxInput,
  Page,
  Put,
  StoredEnvelope,
  StoreOutcome,
} from './types.ts'

/** How long to wait after a storage failure, since an immediate retry would probably fail too. */
const MAILBOX_STORE_RETRY_MS = 5_000
const MAILBOX_PAGE_BYTES_MAX = MIB
/**
 * How many ids of deleted envelopes a mailbox remembers in order to recognise repeated puts. If a
 * put is repeated after its id has been forgotten, the envelope is stored again, and the owner's
 * client drops the duplicate.
 */
export const MAILBOX_DELETED_IDS_MAX = 4_096

export class MailboxMachine implements Machine<MailboxInput, MailboxEffect> {
  #changes = 0
  /**
   * Event counts since the mailbox was opened, for operators. To avoid extra row writes, they are
   * only saved when envelopes are deleted, so a restart loses the counts of any deliveries,
   * repeated puts and refusals since the last deletion.
   */
  #counts: Metrics
  readonly #store: EnvelopeStore
  readonly #incarnation: number
  readonly #config: MailboxConfig
  readonly #rateLimits: PutRateLimits
  // An envelope is in `#index` while it can be delivered. Once it is acknowledged, it is deleted
  // from the store. If it expires instead, it waits in `#awaitingDeletion` for the next alarm.
  readonly #index = new EnvelopeIndex()
  /** The ids and expiries of envelopes that have left the index, to recognise a repeated put. */
  readonly #retiredIds = new BoundedMap<string, number>(MAILBOX_DELETED_IDS_MAX)
  readonly #awaitingDeletion = new Map<string, EnvelopeEntry>()
  /** The envelopes that have been counted as delivered, so that a repeat is not counted again. */
  readonly #delivered = new WeakSet<EnvelopeEntry>()
  /**
   * The highest sequence number in the store when this machine started. Numbering continues from
   * here, so a read position from before the restart is capped at this, or it would skip new mail.
   */
  readonly #seqAtStart: number
  #lastSeq = 0
  #owner: OwnerConnection | undefined
  /**
   * Set after a storage failure. Until this time, no envelopes are pushed and no expired ones are
   * deleted.
   */
  #retryAtMs: number | undefined
  /** The effects collected so far. `page` can add some too. `receive` returns and clears them. */
  readonly #effects: MailboxEffect[] = []
  /** True if the current input may have moved the owner's read position, which is then saved. */
  #hasPositionMoved = false

  /**
   * `incarnation` must be a new random integer below 2^48 for each machine. Throws if the store
   * fails.
   */
  constructor(store: EnvelopeStore, config: MailboxConfig, incarnation: number) {
    if (!Number.isInteger(incarnation) || incarnation < 0 || incarnation >= SEQ_LIMIT) {
      throw new RangeError(
        `incarnation must be an integer from 0 to 2^48 - 1, but was ${incarnation}`,
      )
    }

    this.#store = store
    this.#incarnation = incarnation
    this.#config = config
    this.#rateLimits = new PutRateLimits(config.rates)

    for (const entry of store.load()) {
      this.#index.add(entry)
      this.#lastSeq = entry.seq
    }

    this.#seqAtStart = this.#lastSeq
    this.#counts = { ...store.counts() }
  }

  /** The number of envelopes that were stored or deleted since the object started. */
  get changes(): number {
    return this.#changes
  }

  get wakeAtMs(): number | undefined {
    if (this.#retryAtMs !== undefined) {
      return this.#retryAtMs
    }

    let atMs = this.#index.nextExpiryMs
    for (const { expiresAtMs } of this.#awaitingDeletion.values()) {
      atMs = Math.min(atMs, expiresAtMs)
    }

    return atMs === NEVER ? undefined : atMs
  }

  receive(input: MailboxInput, nowMs: number): readonly MailboxEffect[] {
    this.#hasPositionMoved = false

    // A new socket does not wait for the pause, whose alarm may have failed like the storage.
    const isPauseOver = this.#retryAtMs !== undefined && this.#retryAtMs <= nowMs
    if (isPauseOver || input.kind === 'ownerConnected') {
      this.#retryAtMs = undefined
    }

    this.#retireExpired(nowMs)

    switch (input.kind) {
      case 'put':
        this.#put(input.put, nowMs)
        break

      case 'ownerConnected': {
        const position = this.#decodeCursor(input.cursor)
        this.#attachOwner(new OwnerConnection(input.window, position, this.#index), nowMs)
        break
      }

      case 'ownerRestored': {
        const owner = OwnerConnection.restore(input.state, this.#index, this.#seqAtStart)
        this.#attachOwner(owner, nowMs)
        break
      }

      case 'ack':
        this.#ack(input.ids, nowMs)
        break

      case 'ownerLeft':
        this.#owner = undefined
        break

      case 'wake':
        this.#deleteExpired(nowMs)
        this.#deliver(nowMs)
        break
    }

    if (this.#owner !== undefined && this.#hasPositionMoved) {
      this.#effects.push({ kind: 'save', state: this.#owner.state() })
    }

    return this.#effects.splice(0)
  }

  // ---- queries ----------------------------------------------------------------------------------

  /** Returns the number and total size of the stored envelopes that have not expired. */
  stats(nowMs: number): Amount {
    this.#retireExpired(nowMs)
    return this.#index.usage.total
  }

  totals(nowMs: number): MailboxTotals {
    const byPriority = PRIORITIES.map((priority) => this.#counts[`acknowledged ${priority}`] ?? 0)
    const acknowledged = byPriority.reduce((sum, count) => sum + count)

    return { waiting: this.stats(nowMs).envelopes + this.#awaitingDeletion.size, acknowledged }
  }

  /**
   * Returns the metrics that the mailbox reports. Routes only expose the sum over all mailboxes,
   * which reveals nothing about an owner.
   */
  gauges(nowMs: number): Metrics {
    this.#retireExpired(nowMs)
    const gauges: Metrics = { ...this.#counts, bytes: this.#index.usage.total.bytes }

    // Accepted envelopes have no stored counter. Each one is either still here or has been deleted.
    for (const priority of PRIORITIES) {
      const depth = this.#index.count(priority)
      const deleted =
        (gauges[`acknowledged ${priority}`] ?? 0) + (gauges[`expired ${priority}`] ?? 0)
      addMetric(gauges, `depth ${priority}`, depth)
      addMetric(gauges, `accepted ${priority}`, depth + deleted)
    }

    // These have left the index, but have not been deleted and counted yet.
    for (const { priority } of this.#awaitingDeletion.values()) {
      addMetric(gauges, `accepted ${priority}`)
    }

    const oldestOfEach = PRIORITIES.flatMap(
      (priority) => this.#index.first(priority, 0)?.storedAtMs ?? [],
    )
    if (oldestOfEach.length > 0) {
      addMetric(gauges, `oldestHour ${Math.floor(Math.min(...oldestOfEach) / HOUR_MS)}`)
    }

    return gauges
  }

  /** The host calls this for puts with invalid proofs, which never reach the machine. */
  countRefusal(reason: MailRefusal): void {
    addMetric(this.#counts, `refused ${reason}`)
  }

  /**
   * Returns one page of envelopes after a cursor, or undefined if the cursor is malformed. A cursor
   * from another incarnation starts from the beginning. Throws if the store fails, in which case
   * nothing counts as delivered.
   */
  page(cursor: Uint8Array | undefined, limit: number, nowMs: number): Page | undefined {
    if (cursor !== undefined && t.tryDecode(CURSOR_CODEC, cursor) === undefined) {
      return undefined
    }

    this.#retireExpired(nowMs)

    const position = this.#decodeCursor(cursor)
    const envelopesMax = Math.min(Math.max(1, Math.floor(limit)), MAILBOX_PAGE_ENVELOPES_MAX)
    const pageEntries: EnvelopeEntry[] = []
    const envelopes: StoredEnvelope[] = []
    let bytes = 0

    let entry = position.findNext(this.#index)
    while (entry !== undefined && envelopes.length < envelopesMax) {
      // A page always has at least one envelope, however large.
      if (envelopes.length > 0 && bytes + entry.bytes > MAILBOX_PAGE_BYTES_MAX) {
        break
      }

      const envelope = this.#store.envelope(entry)
      if (envelope === undefined) {
        this.#reportLost(entry)
      } else {
        pageEntries.push(entry)
        envelopes.push({ ...entry, envelope })
        bytes += entry.bytes
        position.markRead(entry)
      }

      entry = position.findNext(this.#index)
    }

    // Count only now, because the store may have thrown halfway through the page.
    for (const delivered of pageEntries) {
      this.#countDelivery(delivered)
    }

    return { envelopes, cursor: this.#encodeCursor(position), more: entry !== undefined }
  }

  // ---- storing ----------------------------------------------------------------------------------

  #put(put: Put, nowMs: number): void {
    // A put of the wrong size is refused, and a repeated one is confirmed without storing it again.
    const outcomeWithoutStoring = checkSizes(put) ?? this.#outcomeIfKnown(put)
    const outcome = outcomeWithoutStoring ?? this.#insert(put, nowMs)
    this.#effects.push({ kind: 'outcome', outcome })

    if (!outcome.ok) {
      return this.countRefusal(outcome.reason)
    }

    if (outcome.known) {
      return addMetric(this.#counts, 'known')
    }

    this.#changes++
    this.#deliver(nowMs, put)
  }

  /** Confirms a repeated put, if its envelope is stored or was recently deleted. */
  #outcomeIfKnown({ id }: Put): StoreOutcome | undefined {
    const key = toMapKey(id)
    const entry = this.#index.get(id) ?? this.#awaitingDeletion.get(key)
    const expiresAtMs = entry?.expiresAtMs ?? this.#retiredIds.get(key)

    return expiresAtMs === undefined ? undefined : { ok: true, known: true, expiresAtMs }
  }

  /** Stores a new envelope, if the quotas and the rate limits allow it. */
  #insert(put: Put, nowMs: number): StoreOutcome {
    const { sender, source, priority, envelope } = put
    const entry: EnvelopeEntry = {
      seq: this.#lastSeq + 1,
      id: put.id.slice(), // A view would keep the whole request in memory.
      priority,
      sender,
      source,
      bytes: envelope.length,
      storedAtMs: Math.floor(nowMs),
      expiresAtMs: computeExpiry(allowedTtlMs(put), nowMs),
    }

    if (!this.#index.usage.hasRoomFor(entry, this.#config)) {
      return refused('over-quota', MAILBOX_FULL_RETRY_MS)
    }

    const rateCheck = this.#rateLimits.check(put, nowMs)
    if (!rateCheck.ok) {
      return rateCheck
    }

    try {
      this.#store.insert({ ...entry, envelope })
    } catch (error) {
      this.#effects.push({ kind: 'storeFailed', doing: 'insert', error })
      return refused('internal', MAILBOX_STORE_RETRY_MS)
    }

    this.#rateLimits.commit(rateCheck.charge, nowMs)
    this.#index.add(entry)
    this.#lastSeq = entry.seq

    return { ok: true, known: false, expiresAtMs: entry.expiresAtMs }
  }

  // ---- pushing to the owner ---------------------------------------------------------------------

  /**
   * Returns a cursor's read position, or the beginning if the cursor is missing or from another
   * incarnation.
   */
  #decodeCursor(bytes: Uint8Array | undefined): ReadPosition {
    const cursor = bytes && t.tryDecode(CURSOR_CODEC, bytes)
    if (cursor?.incarnation !== this.#incarnation) {
      return new ReadPosition()
    }

    // We never issued a cursor beyond the last envelope, and following it would skip new ones.
    return cursor.position.isPast(this.#lastSeq) ? new ReadPosition() : cursor.position
  }

  #encodeCursor(position: ReadPosition): Uint8Array {
    return t.encode(CURSOR_CODEC, { incarnation: this.#incarnation, position })
  }

  #attachOwner(owner: OwnerConnection, nowMs: number): void {
    this.#owner = owner
    this.#hasPositionMoved = true

    // Envelopes before the read position were delivered on an earlier connection.
    for (const entry of this.#index) {
      if (owner.position.hasRead(entry)) {
        this.#delivered.add(entry)
      }
    }

    this.#deliver(nowMs)
  }

  /**
   * Sends envelopes to the owner until its flow control window is full. The envelope of
   * `justStored` is still in memory, and so does not have to be read back from storage.
   */
  #deliver(nowMs: number, justStored?: Put): void {
    const owner = this.#owner
    if (owner === undefined) {
      return
    }

    while (!this.#isPaused) {
      const entry = owner.position.findNext(this.#index)
      if (entry === undefined || !owner.hasRoomFor(entry)) {
        return
      }

      const isJustStored = justStored !== undefined && entry.seq === this.#lastSeq
      let envelope: Uint8Array | undefined
      try {
        envelope = isJustStored ? justStored.envelope : this.#store.envelope(entry)
      } catch (error) {
        this.#pauseAfterStoreFailure('read', error, nowMs)
        return
      }

      if (envelope === undefined) {
        this.#reportLost(entry)
        continue
      }

      const stored = { ...entry, envelope }
      owner.recordPush(entry)
      this.#hasPositionMoved = true
      this.#countDelivery(entry)
      this.#effects.push({ kind: 'deliver', stored, cursor: this.#encodeCursor(owner.position) })
    }
  }

  /** The store lacks an envelope that it should have. We skip it, and its sender may repeat it. */
  #reportLost(entry: EnvelopeEntry): void {
    this.#removeFromIndex(entry)

    const error = new Error('a stored envelope is missing')
    this.#effects.push({ kind: 'storeFailed', doing: 'read', error })
  }

  #countDelivery(entry: EnvelopeEntry): void {
    if (this.#delivered.has(entry)) {
      return
    }

    this.#delivered.add(entry)
    addMetric(this.#counts, `delivered ${entry.priority}`)
  }

  // ---- deleting ---------------------------------------------------------------------------------

  #ack(ids: readonly Uint8Array[], nowMs: number): void {
    const acknowledged = new Set(ids.flatMap((id) => this.#index.get(id) ?? []))

    const isDeleted = this.#deleteFromStore([...acknowledged], 'acknowledged', nowMs)
    if (!isDeleted) {
      // The owner cannot know that the deletion failed. We push the envelopes again after the retry
      // delay, so that it acknowledges them again.
      this.#owner?.rewind(acknowledged, this.#index)
      this.#hasPositionMoved = true
      return
    }

    for (const entry of acknowledged) {
      this.#retire(entry)
    }

    this.#effects.push({ kind: 'deleted', envelopes: acknowledged.size })
    this.#deliver(nowMs)
  }

  /**
   * Removes expired envelopes from the index, so that they are never pushed, read or counted. The
   * alarm deletes them from the store.
   */
  #retireExpired(nowMs: number): void {
    for (const entry of this.#index.expiredBy(nowMs)) {
      this.#retire(entry)
      this.#awaitingDeletion.set(toMapKey(entry.id), entry)
    }
  }

  #deleteExpired(nowMs: number): void {
    if (this.#isPaused) {
      return
    }

    if (this.#deleteFromStore([...this.#awaitingDeletion.values()], 'expired', nowMs)) {
      this.#awaitingDeletion.clear()
    }
  }

  /** Deletes envelopes from the store, and counts them. Returns false if the store fails. */
  #deleteFromStore(
    entries: readonly EnvelopeEntry[],
    cause: 'acknowledged' | 'expired',
    nowMs: number,
  ): boolean {
    if (entries.length === 0) {
      return true
    }

    const counts = { ...this.#counts }
    for (const { priority } of entries) {
      addMetric(counts, `${cause} ${priority}`)
    }

    try {
      this.#store.remove(entries, counts)
    } catch (error) {
      this.#pauseAfterStoreFailure('remove', error, nowMs)
      return false
    }

    this.#counts = counts
    this.#changes += entries.length
    return true
  }

  /** Removes an acknowledged or expired envelope from the index, and remembers its id. */
  #retire(entry: EnvelopeEntry): void {
    this.#removeFromIndex(entry)
    this.#retiredIds.set(toMapKey(entry.id), entry.expiresAtMs)
  }

  #removeFromIndex(entry: EnvelopeEntry): void {
    this.#index.remove(entry)
    this.#owner?.forget(entry)
  }

  get #isPaused(): boolean {
    return this.#retryAtMs !== undefined
  }

  #pauseAfterStoreFailure(doing: 'remove' | 'read', error: unknown, nowMs: number): void {
    this.#retryAtMs = nowMs + MAILBOX_STORE_RETRY_MS
    this.#effects.push({ kind: 'storeFailed', doing, error })
  }
}
