// Decides which envelopes a mailbox stores, when it pushes them to the owner, and when it deletes them.
//
// Invariants
// 1. A put succeeds only if its envelope is stored, or was stored earlier and has since been acknowledged or
//    has expired.
// 2. An envelope is deleted only when the owner acknowledges it or when it expires.
// 3. No stored envelope is skipped, even across restarts: it is either in flight or will be pushed.
// 4. An expired envelope is never pushed, read or counted, even if the alarm is late.
// 5. Memory is updated only after the store has succeeded, so a failed write changes nothing.
// 6. For each priority, accepted = acknowledged + expired + stored, even across restarts.
//
// Invariant 3 needs care, because sequence numbers of deleted envelopes can be reused after a restart.
// Cursors are safe, since they are only valid until the next restart. But the owner's socket survives
// hibernation and brings its read position with it. That position is therefore capped at the highest sequence
// number stored at the restart, and new envelopes always get higher numbers.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { Reader, Writer } from '../../core/base/bytes.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { PRIORITIES, type Priority } from '../../core/base/priority-queue.ts'
import { HOUR_MS, MIB } from '../../core/base/units.ts'
import type { MailboxConfig } from './config.ts'
import { type ByPriority, MailCounters } from './counters.ts'
import { decodeCursor, encodeCursor, POSITION_BYTES, ReadPosition, SEQ_LIMIT } from './cursor.ts'
import { EnvelopeIndex, keyOf } from './envelope-index.ts'
import {
  MAILBOX_FULL_RETRY_MS,
  MAILBOX_PAGE_ENVELOPES_MAX,
  MAILBOX_WINDOW_BYTES,
  MAILBOX_WINDOW_BYTES_MAX,
  MAILBOX_WINDOW_ENVELOPES,
  MAILBOX_WINDOW_ENVELOPES_MAX,
} from './limits.ts'
import { allowedTtlMs, checkSizes, expiryOf, RateLimits, refused } from './put-limits.ts'
import type {
  EnvelopeHead,
  EnvelopeStore,
  MailboxEffect,
  MailboxInput,
  Page,
  Put,
  PutOutcome,
  StoredEnvelope,
  Window,
} from './types.ts'

/** How long to wait after a storage failure, since an immediate retry would probably fail too. */
const MAILBOX_STORE_RETRY_MS = 5_000
const MAILBOX_PAGE_BYTES_MAX = MIB
/**
 * How many ids of deleted envelopes a mailbox remembers in order to recognise repeated puts. Clients catch
 * any duplicates that it misses.
 */
export const MAILBOX_DELETED_IDS_MAX = 4_096

// The mailbox's view of the owner's connection: its read position, and the envelopes in flight (pushed but
// not yet deleted). Only 36 bytes have to survive hibernation, because the rest is recomputed from the stored
// envelopes.

const STATE_BYTES = 8 + POSITION_BYTES
const DEFAULT_WINDOW: Window = { envelopes: MAILBOX_WINDOW_ENVELOPES, bytes: MAILBOX_WINDOW_BYTES }

class OwnerConnection {
  readonly position: ReadPosition
  readonly #window: Window
  #envelopes = 0
  #bytes = 0

  constructor(window: Window, position: ReadPosition, stored: Iterable<EnvelopeHead>) {
    this.#window = {
      envelopes: Math.min(window.envelopes, MAILBOX_WINDOW_ENVELOPES_MAX),
      bytes: Math.min(window.bytes, MAILBOX_WINDOW_BYTES_MAX),
    }
    this.position = position
    this.#count(stored)
  }

  /**
   * Restores the connection after hibernation. The read position is capped at `seqAtStart`, because higher
   * sequence numbers may be reused. If `state` is invalid, reading starts from the beginning.
   */
  static restore(state: Uint8Array, stored: Iterable<EnvelopeHead>, seqAtStart: number): OwnerConnection {
    if (state.length !== STATE_BYTES)
      return new OwnerConnection(DEFAULT_WINDOW, ReadPosition.fromStart(), stored)
    const reader = new Reader(state)
    const window = { envelopes: reader.u32(), bytes: reader.u32() }
    const position = ReadPosition.from(reader) ?? ReadPosition.fromStart()
    for (const priority of PRIORITIES) position.stepBack(priority, seqAtStart)
    return new OwnerConnection(window, position, stored)
  }

  /** Returns the state that `restore` takes. */
  state(): Uint8Array {
    const to = new Writer(STATE_BYTES).u32(this.#window.envelopes).u32(this.#window.bytes)
    this.position.write(to)
    return to.done()
  }

  /**
   * Returns true if the envelope fits in the window. An envelope larger than the window is sent once nothing
   * else is in flight.
   */
  hasRoomFor({ bytes }: EnvelopeHead): boolean {
    if (this.#envelopes >= this.#window.envelopes) return false
    return this.#envelopes === 0 || this.#bytes + bytes <= this.#window.bytes
  }

  pushed(head: EnvelopeHead): void {
    this.position.read(head)
    this.#envelopes++
    this.#bytes += head.bytes
  }

  forget(head: EnvelopeHead): void {
    if (!this.position.has(head)) return
    this.#envelopes--
    this.#bytes -= head.bytes
  }

  /**
   * Rewinds the read position so that these envelopes, and later ones of the same priority, are pushed again.
   */
  rewind(heads: Iterable<EnvelopeHead>, stored: Iterable<EnvelopeHead>): void {
    for (const { priority, seq } of heads) this.position.stepBack(priority, seq - 1)
    this.#count(stored)
  }

  #count(stored: Iterable<EnvelopeHead>): void {
    this.#envelopes = 0
    this.#bytes = 0
    for (const head of stored) {
      if (!this.position.has(head)) continue
      this.#envelopes++
      this.#bytes += head.bytes
    }
  }
}

export interface MailboxStats {
  readonly envelopes: number
  readonly bytes: number
  readonly byPriority: ByPriority
  /** Undefined if the mailbox is empty. */
  readonly oldestHour: number | undefined
}

export class MailboxMachine implements Machine<MailboxInput, MailboxEffect> {
  readonly counters: MailCounters
  readonly #store: EnvelopeStore
  readonly #incarnation: number
  readonly #capacity: { readonly envelopes: number; readonly bytes: number }
  readonly #rateLimits: RateLimits
  readonly #heads = new EnvelopeIndex()
  /** The expiry times of recently deleted envelopes, so that a put that is retried is not stored twice. */
  readonly #deleted = new BoundedMap<string, number>(MAILBOX_DELETED_IDS_MAX)
  /** Expired envelopes that are still in the store. */
  readonly #expired = new Map<string, EnvelopeHead>()
  readonly #delivered = new WeakSet<EnvelopeHead>()
  readonly #seqAtStart: number
  #seq: number
  #owner: OwnerConnection | undefined
  /**
   * Set after a storage failure. Until this time, no envelopes are pushed and no expired ones are deleted.
   */
  #retryAtMs: number | undefined
  #effects: MailboxEffect[] = []
  /** True if the current input may have changed the owner's read position, which must then be saved. */
  #moved = false

  /** `incarnation` must be a new random integer below 2^48 for each machine. Throws if the store fails. */
  constructor(store: EnvelopeStore, config: MailboxConfig, incarnation: number) {
    if (!Number.isInteger(incarnation) || incarnation < 0 || incarnation >= SEQ_LIMIT)
      throw new RangeError(`incarnation must be an integer from 0 to 2^48 - 1, but was ${incarnation}`)
    this.#store = store
    this.#incarnation = incarnation
    this.#capacity = { envelopes: config.envelopesMax, bytes: config.bytesMax }
    this.#rateLimits = new RateLimits(config.rates)
    let seq = 0
    for (const head of store.heads()) {
      this.#heads.add(head)
      seq = head.seq
    }
    this.#seq = seq
    this.#seqAtStart = seq
    this.counters = new MailCounters(store.counts(), this.#heads)
  }

  get wakeAtMs(): number | undefined {
    if (this.#retryAtMs !== undefined) return this.#retryAtMs
    let atMs = this.#heads.nextExpiryMs
    for (const { expiresAtMs } of this.#expired.values()) atMs = Math.min(atMs, expiresAtMs)
    return atMs === Number.POSITIVE_INFINITY ? undefined : atMs
  }

  receive(input: MailboxInput, nowMs: number): readonly MailboxEffect[] {
    this.#effects = []
    this.#moved = false
    if (this.#retryAtMs !== undefined && this.#retryAtMs <= nowMs) this.#retryAtMs = undefined
    this.#hideExpired(nowMs)
    switch (input.kind) {
      case 'put':
        this.#put(input.put, nowMs)
        break
      case 'hello':
        this.#attachOwner(
          new OwnerConnection(input.window, this.#positionOf(input.cursor), this.#heads),
          nowMs,
        )
        break
      case 'resumed':
        this.#attachOwner(OwnerConnection.restore(input.state, this.#heads, this.#seqAtStart), nowMs)
        break
      case 'ack':
        this.#ack(input.ids, nowMs)
        break
      case 'ownerLeft':
        this.#owner = undefined
        break
      case 'wake':
        this.#sweep(nowMs)
        this.#push(nowMs)
        break
    }
    if (this.#owner !== undefined && this.#moved)
      this.#effects.push({ kind: 'save', state: this.#owner.state() })
    return this.#effects
  }

  // ---- queries ----------------------------------------------------------------------------------------------

  /** Returns true if the envelope is stored and has not expired. */
  has(id: Uint8Array, nowMs: number): boolean {
    this.#hideExpired(nowMs)
    return this.#heads.get(id) !== undefined
  }

  stats(nowMs: number): MailboxStats {
    this.#hideExpired(nowMs)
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
   * Returns one page of envelopes after a cursor, or undefined if the cursor is malformed. A cursor from
   * another incarnation starts from the beginning. Throws if the store fails, in which case nothing counts as
   * delivered.
   */
  page(cursor: Uint8Array | undefined, limit: number, nowMs: number): Page | undefined {
    if (cursor !== undefined && decodeCursor(cursor) === undefined) return undefined
    this.#hideExpired(nowMs)
    const position = this.#positionOf(cursor)
    const max = Math.min(Math.max(1, Math.floor(limit)), MAILBOX_PAGE_ENVELOPES_MAX)
    const read: EnvelopeHead[] = []
    const envelopes: StoredEnvelope[] = []
    let bytes = 0
    let head = this.#next(position)
    while (head !== undefined && envelopes.length < max) {
      if (envelopes.length > 0 && bytes + head.bytes > MAILBOX_PAGE_BYTES_MAX) break
      const envelope = this.#store.envelope(head)
      if (envelope === undefined) this.#unindex(head)
      else {
        read.push(head)
        envelopes.push({ ...head, envelope })
        bytes += head.bytes
        position.read(head)
      }
      head = this.#next(position)
    }
    for (const each of read) this.#noteDelivered(each)
    return { envelopes, cursor: this.#cursorOf(position), more: head !== undefined }
  }

  // ---- storing ----------------------------------------------------------------------------------------------

  #put(put: Put, nowMs: number): void {
    const outcome = checkSizes(put) ?? this.#outcomeIfKnown(put) ?? this.#insert(put, nowMs)
    this.#effects.push({ kind: 'outcome', outcome })
    if (!outcome.ok) return this.counters.noteRefused(outcome.reason)
    if (outcome.known) return this.counters.noteKnown()
    this.counters.note('accepted', put.priority)
    this.#push(nowMs, put)
  }

  #outcomeIfKnown({ id }: Put): PutOutcome | undefined {
    const key = keyOf(id)
    const expiresAtMs = (this.#heads.of(key) ?? this.#expired.get(key))?.expiresAtMs ?? this.#deleted.get(key)
    return expiresAtMs === undefined ? undefined : { ok: true, known: true, expiresAtMs }
  }

  #insert(put: Put, nowMs: number): PutOutcome {
    const { sender, source, priority, envelope } = put
    const head: EnvelopeHead = {
      seq: this.#seq + 1,
      id: put.id.slice(), // A view would keep the whole request in memory.
      priority,
      sender,
      source,
      bytes: envelope.length,
      hour: Math.floor(nowMs / HOUR_MS),
      expiresAtMs: expiryOf(allowedTtlMs(put), nowMs),
    }
    if (!this.#heads.usage.hasRoomFor(head, this.#capacity))
      return refused('over-quota', MAILBOX_FULL_RETRY_MS)
    const charge = this.#rateLimits.check(put, nowMs)
    if ('reason' in charge) return charge
    try {
      this.#store.insert({ ...head, envelope })
    } catch (error) {
      this.#effects.push({ kind: 'storeFailed', doing: 'insert', error })
      return refused('internal', MAILBOX_STORE_RETRY_MS)
    }
    this.#rateLimits.commit(charge, nowMs)
    this.#heads.add(head)
    this.#seq = head.seq
    return { ok: true, known: false, expiresAtMs: head.expiresAtMs }
  }

  // ---- pushing to the owner ---------------------------------------------------------------------------------

  /**
   * Returns a cursor's read position, or the beginning if the cursor is missing or from another incarnation.
   */
  #positionOf(bytes: Uint8Array | undefined): ReadPosition {
    const cursor = bytes && decodeCursor(bytes)
    if (cursor === undefined || cursor.incarnation !== this.#incarnation) return ReadPosition.fromStart()
    const isOfThisIncarnation = PRIORITIES.every((priority) => cursor.position.seq(priority) <= this.#seq)
    return isOfThisIncarnation ? cursor.position : ReadPosition.fromStart()
  }

  #cursorOf(position: ReadPosition): Uint8Array {
    return encodeCursor({ incarnation: this.#incarnation, position })
  }

  #attachOwner(owner: OwnerConnection, nowMs: number): void {
    this.#owner = owner
    this.#moved = true
    for (const head of this.#heads) if (owner.position.has(head)) this.#delivered.add(head)
    this.#push(nowMs)
  }

  /** Fills the owner's window. `fresh` was stored just now, so it does not have to be read back. */
  #push(nowMs: number, fresh?: Put): void {
    const owner = this.#owner
    if (owner === undefined) return
    for (let head = this.#next(owner.position); head !== undefined; head = this.#next(owner.position)) {
      if (this.#retryAtMs !== undefined || !owner.hasRoomFor(head)) return
      const stored =
        fresh && head.seq === this.#seq ? { ...head, envelope: fresh.envelope } : this.#read(head, nowMs)
      if (stored === undefined) continue
      owner.pushed(head)
      this.#moved = true
      this.#noteDelivered(head)
      this.#effects.push({ kind: 'push', stored, cursor: this.#cursorOf(owner.position) })
    }
  }

  /**
   * Loads an envelope. Returns undefined if the store fails, which pauses delivery, or if the envelope is
   * missing, which removes it from the index.
   */
  #read(head: EnvelopeHead, nowMs: number): StoredEnvelope | undefined {
    try {
      const envelope = this.#store.envelope(head)
      if (envelope !== undefined) return { ...head, envelope }
    } catch (error) {
      this.#storeFailed('read', error, nowMs)
      return undefined
    }
    this.#unindex(head)
    this.#effects.push({
      kind: 'storeFailed',
      doing: 'read',
      error: new Error('a stored envelope is missing'),
    })
    return undefined
  }

  #next(position: ReadPosition): EnvelopeHead | undefined {
    return position.next((priority, afterSeq) => this.#heads.first(priority, afterSeq))
  }

  #noteDelivered(head: EnvelopeHead): void {
    if (this.#delivered.has(head)) return
    this.#delivered.add(head)
    this.counters.note('delivered', head.priority)
  }

  // ---- deleting ---------------------------------------------------------------------------------------------

  #ack(ids: readonly Uint8Array[], nowMs: number): void {
    const deleted = new Set<EnvelopeHead>()
    for (const id of ids) {
      const head = this.#heads.get(id)
      if (head !== undefined) deleted.add(head)
    }
    if (this.#remove([...deleted], 'acknowledged', nowMs)) {
      for (const head of deleted) this.#forget(head)
      this.#effects.push({ kind: 'deleted', envelopes: deleted.size })
      return this.#push(nowMs)
    }
    // The deletion failed, but the owner believes it succeeded. Push the envelopes again after the pause, so
    // that it acknowledges them again.
    this.#owner?.rewind(deleted, this.#heads)
    this.#moved = true
  }

  /** Removes expired envelopes from the index (invariant 4). The alarm deletes them from the store. */
  #hideExpired(nowMs: number): void {
    for (const head of this.#heads.expiredBy(nowMs)) {
      this.#forget(head)
      this.#expired.set(keyOf(head.id), head)
    }
  }

  #sweep(nowMs: number): void {
    if (this.#retryAtMs !== undefined) return
    if (this.#remove([...this.#expired.values()], 'expired', nowMs)) this.#expired.clear()
  }

  #remove(heads: readonly EnvelopeHead[], as: 'acknowledged' | 'expired', nowMs: number): boolean {
    if (heads.length === 0) return true
    try {
      this.#store.remove(heads, this.counters.after(as, heads))
    } catch (error) {
      this.#storeFailed('remove', error, nowMs)
      return false
    }
    for (const { priority } of heads) this.counters.note(as, priority)
    return true
  }

  /** Removes an acknowledged or expired envelope from the index, and remembers its id. */
  #forget(head: EnvelopeHead): void {
    this.#unindex(head)
    this.#deleted.set(keyOf(head.id), head.expiresAtMs)
  }

  #unindex(head: EnvelopeHead): void {
    this.#heads.remove(head)
    this.#owner?.forget(head)
  }

  #storeFailed(doing: 'remove' | 'read', error: unknown, nowMs: number): void {
    this.#retryAtMs = nowMs + MAILBOX_STORE_RETRY_MS
    this.#effects.push({ kind: 'storeFailed', doing, error })
  }
}
