// Decides which envelopes a mailbox stores, when it pushes them to the owner, and when it deletes them.
//
// Invariants
// 1. A put is answered ok only if its envelope is stored, or was stored before and has been
//    acknowledged or has expired.
// 2. An envelope is deleted when the owner acknowledges it (`ack`) or when it expires, and for no
//    other reason.
// 3. No stored envelope is skipped, even if the object restarts. Either the owner's reading
//    position is past it, and it is in flight, or it will be pushed.
// 4. An expired envelope is not pushed, read or counted, even if the alarm is late.
// 5. Memory follows the store. A write that failed has changed nothing.
// 6. For each priority: accepted = acknowledged + expired + in the store, even if the object
//    restarts.
//
// Invariant 3 holds although sequence numbers of deleted envelopes may be used again after a restart. Until a restart the numbers only
// grow, and a cursor is not valid after it. A socket can outlive the object's memory, and then restores its reading position. That position
// counts only up to the last number that was stored at the restart, because new envelopes get higher ones.

import type { Machine } from '../../core/base/machine-interface.ts'
import { PRIORITIES, type Priority } from '../../core/base/priority-queue.ts'
import type { MailboxConfig } from './config.ts'
import { type ByPriority, MailCounters } from './counters.ts'
import { decodeCursor, encodeCursor, Reading, SEQ_LIMIT } from './cursor.ts'
import { EnvelopeIndex, keyOf } from './envelope-index.ts'
import {
  MAILBOX_DELETED_IDS_MAX,
  MAILBOX_PAGE_BYTES_MAX,
  MAILBOX_PAGE_ENVELOPES_MAX,
  MAILBOX_STORE_RETRY_MS,
} from './limits.ts'
import { Owner } from './owner-connection.ts'
import {
  allowedTtlMs,
  expiryOf,
  faultOf,
  HOUR_MS,
  type PutTransaction,
  PutValidator,
  refused,
} from './put-validation.ts'
import type {
  EnvelopeHead,
  EnvelopeStore,
  MailboxEffect,
  MailboxInput,
  Page,
  Put,
  PutOutcome,
  StoredEnvelope,
} from './types.ts'

export interface MailboxStats {
  readonly envelopes: number
  readonly bytes: number
  readonly byPriority: ByPriority
  /** Undefined if the mailbox is empty. */
  readonly oldestHour: number | undefined
}

export class MailboxMachine<Origin> implements Machine<MailboxInput<Origin>, MailboxEffect<Origin>> {
  readonly tally: MailCounters
  readonly #store: EnvelopeStore
  readonly #incarnation: number
  readonly #validator: PutValidator
  readonly #heads = new EnvelopeIndex()
  readonly #deleted = new DeletedEnvelopes()
  /** Expired envelopes that are still in the store. */
  readonly #ended = new Map<string, EnvelopeHead>()
  readonly #delivered = new WeakSet<EnvelopeHead>()
  readonly #seqAtStart: number
  #seq: number
  #owner: Owner | undefined
  /** Set after the store failed. Before this time no envelope is pushed, and no expired one is deleted. */
  #retryAtMs: number | undefined
  #effects: MailboxEffect<Origin>[] = []
  /** True if the owner's reading position may have changed. Then it must be saved. */
  #moved = false

  /** `incarnation` is a random integer below 2^48, new for each machine. Throws if the store fails. */
  constructor(store: EnvelopeStore, config: MailboxConfig, incarnation: number) {
    if (!Number.isInteger(incarnation) || incarnation < 0 || incarnation >= SEQ_LIMIT)
      throw new RangeError(`an incarnation is a whole number below 2^48, not ${incarnation}`)
    this.#store = store
    this.#incarnation = incarnation
    this.#validator = new PutValidator(config)
    let seq = 0
    for (const head of store.heads()) {
      this.#heads.add(head)
      seq = head.seq
    }
    this.#seq = seq
    this.#seqAtStart = seq
    this.tally = new MailCounters(store.counts(), this.#heads)
  }

  get wakeAtMs(): number | undefined {
    if (this.#retryAtMs !== undefined) return this.#retryAtMs
    let atMs = this.#heads.earliestEndMs
    for (const { expiresAtMs } of this.#ended.values()) atMs = Math.min(atMs, expiresAtMs)
    return atMs === Number.POSITIVE_INFINITY ? undefined : atMs
  }

  receive(input: MailboxInput<Origin>, nowMs: number): readonly MailboxEffect<Origin>[] {
    this.#effects = []
    this.#moved = false
    if (this.#retryAtMs !== undefined && this.#retryAtMs <= nowMs) this.#retryAtMs = undefined
    this.#retire(nowMs)
    switch (input.kind) {
      case 'puts':
        this.#puts(input.puts, nowMs)
        break
      case 'hello':
        this.#meet(new Owner(input.window, this.#readingOf(input.cursor), this.#heads), nowMs)
        break
      case 'resumed':
        this.#meet(Owner.awake(input.state, this.#heads, this.#seqAtStart), nowMs)
        break
      case 'ack':
        this.#ack(input.ids, nowMs)
        break
      case 'ownerGone':
        this.#owner = undefined
        break
      case 'wake':
        this.#sweep(nowMs)
        this.#push(nowMs)
        break
    }
    if (this.#owner !== undefined && this.#moved)
      this.#effects.push({ kind: 'remember', state: this.#owner.state() })
    return this.#effects
  }

  // ---- queries ----------------------------------------------------------------------------------------------

  /** Returns true if the envelope is stored and has not expired. */
  has(id: Uint8Array, nowMs: number): boolean {
    this.#retire(nowMs)
    return this.#heads.get(id) !== undefined
  }

  stats(nowMs: number): MailboxStats {
    this.#retire(nowMs)
    const { total, of } = this.#heads.usage
    const envelopes = (priority: Priority) => of[priority].envelopes
    const [critical, high, normal, low] = PRIORITIES.map(envelopes) as [number, number, number, number]
    const oldest = PRIORITIES.map((each) => this.#heads.first(each, 0)?.hour ?? Number.POSITIVE_INFINITY)
    return {
      ...total,
      byPriority: { critical, high, normal, low },
      oldestHour: total.envelopes === 0 ? undefined : Math.min(...oldest),
    }
  }

  /**
   * Returns the envelopes after a cursor, as many as fit on a page. Returns undefined if the cursor is invalid. A cursor of another
   * incarnation starts at the beginning. Throws if the store fails. Then no envelope counts as delivered.
   */
  page(cursor: Uint8Array | undefined, limit: number, nowMs: number): Page | undefined {
    if (cursor !== undefined && decodeCursor(cursor) === undefined) return undefined
    this.#retire(nowMs)
    const reading = this.#readingOf(cursor)
    const most = Math.min(Math.max(1, Math.floor(limit)), MAILBOX_PAGE_ENVELOPES_MAX)
    const read: EnvelopeHead[] = []
    const envelopes: StoredEnvelope[] = []
    let bytes = 0
    let head = this.#next(reading)
    while (head !== undefined && envelopes.length < most) {
      if (envelopes.length > 0 && bytes + head.bytes > MAILBOX_PAGE_BYTES_MAX) break
      const envelope = this.#store.envelope(head)
      if (envelope === undefined) this.#lose(head)
      else {
        read.push(head)
        envelopes.push({ ...head, envelope })
        bytes += head.bytes
        reading.read(head)
      }
      head = this.#next(reading)
    }
    for (const each of read) this.#noteDelivered(each)
    return { envelopes, cursor: this.#cursorOf(reading), more: head !== undefined }
  }

  // ---- storing ----------------------------------------------------------------------------------------------

  #puts(puts: readonly Put<Origin>[], nowMs: number): void {
    const transaction = this.#validator.begin(this.#heads.usage)
    const fresh = new Map<string, StoredEnvelope>()
    const outcomes = puts.map((put) => this.#decide(put, transaction, fresh, nowMs))
    const stored = this.#insert([...fresh.values()])
    if (stored) this.#validator.end(transaction, nowMs)
    for (const [at, { origin, id, priority }] of puts.entries()) {
      let outcome = outcomes[at] as PutOutcome
      if (outcome.ok && !stored && fresh.has(keyOf(id))) outcome = refused('internal', MAILBOX_STORE_RETRY_MS)
      if (!outcome.ok) this.tally.noteRefused(outcome.reason)
      else if (outcome.known) this.tally.noteKnown()
      else this.tally.note('accepted', priority)
      this.#effects.push({ kind: 'answer', to: origin, outcome })
    }
    if (stored) this.#push(nowMs, fresh)
  }

  /** Decides on one put. Adds its envelope to `fresh` if it must be stored. */
  #decide(
    put: Put<Origin>,
    transaction: PutTransaction,
    fresh: Map<string, StoredEnvelope>,
    nowMs: number,
  ): PutOutcome {
    const fault = faultOf(put)
    if (fault !== undefined) return fault
    const key = keyOf(put.id)
    const known = (this.#heads.of(key) ?? this.#ended.get(key) ?? fresh.get(key))?.expiresAtMs
    const expiresAtMs = known ?? this.#deleted.endMs(key)
    if (expiresAtMs !== undefined) return { ok: true, known: true, expiresAtMs }
    const refusal = transaction.admit(put, nowMs)
    if (refusal !== undefined) return refusal
    const { sender, source, priority, envelope } = put
    const stored: StoredEnvelope = {
      seq: this.#seq + fresh.size + 1,
      id: put.id.slice(), // A view would keep the whole request in memory.
      priority,
      sender,
      source,
      bytes: envelope.length,
      hour: Math.floor(nowMs / HOUR_MS),
      expiresAtMs: expiryOf(allowedTtlMs(put), nowMs),
      envelope,
    }
    fresh.set(key, stored)
    return { ok: true, known: false, expiresAtMs: stored.expiresAtMs }
  }

  #insert(envelopes: readonly StoredEnvelope[]): boolean {
    if (envelopes.length === 0) return true
    try {
      this.#store.insert(envelopes)
    } catch (error) {
      this.#effects.push({ kind: 'storeFailed', doing: 'insert', error })
      return false
    }
    for (const { envelope: _, ...head } of envelopes) this.#heads.add(head)
    this.#seq += envelopes.length
    return true
  }

  // ---- pushing to the owner ---------------------------------------------------------------------------------

  /** Returns the reading position of a cursor. Starts at the beginning if the cursor is missing or from another incarnation. */
  #readingOf(bytes: Uint8Array | undefined): Reading {
    const cursor = bytes && decodeCursor(bytes)
    if (cursor === undefined || cursor.incarnation !== this.#incarnation) return Reading.fromStart()
    const isOfThisIncarnation = PRIORITIES.every((priority) => cursor.reading.seq(priority) <= this.#seq)
    return isOfThisIncarnation ? cursor.reading : Reading.fromStart()
  }

  #cursorOf(reading: Reading): Uint8Array {
    return encodeCursor({ incarnation: this.#incarnation, reading })
  }

  #meet(owner: Owner, nowMs: number): void {
    this.#owner = owner
    this.#moved = true
    for (const head of this.#heads) if (owner.reading.has(head)) this.#delivered.add(head)
    this.#push(nowMs)
  }

  #push(nowMs: number, fresh?: ReadonlyMap<string, StoredEnvelope>): void {
    const owner = this.#owner
    if (owner === undefined) return
    for (let head = this.#next(owner.reading); head !== undefined; head = this.#next(owner.reading)) {
      if (this.#retryAtMs !== undefined || !owner.hasRoomFor(head)) return
      const stored = fresh?.get(keyOf(head.id)) ?? this.#read(head, nowMs)
      if (stored === undefined) continue
      owner.pushed(head)
      this.#moved = true
      this.#noteDelivered(head)
      this.#effects.push({ kind: 'push', stored, cursor: this.#cursorOf(owner.reading) })
    }
  }

  /**
   * Returns undefined if the store failed or has lost the envelope. After a failure the store gets a pause. A lost envelope is removed from
   * the index.
   */
  #read(head: EnvelopeHead, nowMs: number): StoredEnvelope | undefined {
    try {
      const envelope = this.#store.envelope(head)
      if (envelope !== undefined) return { ...head, envelope }
    } catch (error) {
      this.#storeFailed('read', error, nowMs)
      return undefined
    }
    this.#lose(head)
    this.#effects.push({
      kind: 'storeFailed',
      doing: 'read',
      error: new Error('a stored envelope is missing'),
    })
    return undefined
  }

  #next(reading: Reading): EnvelopeHead | undefined {
    return reading.next((priority, afterSeq) => this.#heads.first(priority, afterSeq))
  }

  #noteDelivered(head: EnvelopeHead): void {
    if (this.#delivered.has(head)) return
    this.#delivered.add(head)
    this.tally.note('delivered', head.priority)
  }

  // ---- deleting ---------------------------------------------------------------------------------------------

  #ack(ids: readonly Uint8Array[], nowMs: number): void {
    const taken = new Set<EnvelopeHead>()
    for (const id of ids) {
      const head = this.#heads.get(id)
      if (head !== undefined) taken.add(head)
    }
    if (this.#remove([...taken], 'acknowledged', nowMs)) {
      for (const head of taken) this.#forget(head)
      this.#effects.push({ kind: 'taken', envelopes: taken.size })
      return this.#push(nowMs)
    }
    // The envelopes are still stored, but the owner believes that they are deleted. They are pushed again after the pause.
    this.#owner?.tellAgain(taken, this.#heads)
    this.#moved = true
  }

  /** Removes expired envelopes from the index (invariant 4). The alarm deletes them from the store. */
  #retire(nowMs: number): void {
    for (const head of this.#heads.endedBy(nowMs)) {
      this.#forget(head)
      this.#ended.set(keyOf(head.id), head)
    }
  }

  #sweep(nowMs: number): void {
    if (this.#retryAtMs !== undefined) return
    if (this.#remove([...this.#ended.values()], 'expired', nowMs)) this.#ended.clear()
  }

  #remove(heads: readonly EnvelopeHead[], as: 'acknowledged' | 'expired', nowMs: number): boolean {
    if (heads.length === 0) return true
    try {
      this.#store.remove(heads, this.tally.after(as, heads))
    } catch (error) {
      this.#storeFailed('remove', error, nowMs)
      return false
    }
    for (const { priority } of heads) this.tally.note(as, priority)
    return true
  }

  /** Removes an acknowledged or expired envelope from the index, and remembers its id. */
  #forget(head: EnvelopeHead): void {
    this.#lose(head)
    this.#deleted.add(head.id, head.expiresAtMs)
  }

  #lose(head: EnvelopeHead): void {
    this.#heads.remove(head)
    this.#owner?.forget(head)
  }

  #storeFailed(doing: 'remove' | 'read', error: unknown, nowMs: number): void {
    this.#retryAtMs = nowMs + MAILBOX_STORE_RETRY_MS
    this.#effects.push({ kind: 'storeFailed', doing, error })
  }
}

/** Ids of envelopes that were deleted. A sender that repeats a put, because the answer got lost, does not store it twice. */
export class DeletedEnvelopes {
  readonly #endsMs = new Map<string, number>()

  add(id: Uint8Array, expiresAtMs: number): void {
    this.#endsMs.set(keyOf(id), expiresAtMs)
    for (const oldest of this.#endsMs.keys()) {
      if (this.#endsMs.size <= MAILBOX_DELETED_IDS_MAX) break
      this.#endsMs.delete(oldest)
    }
  }

  /** Returns when the deleted envelope would have expired, or undefined if it is not remembered. */
  endMs(key: string): number | undefined {
    return this.#endsMs.get(key)
  }
}
