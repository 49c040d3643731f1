// The *envelopes* (encrypted messages) of one mailbox. This file runs the mailbox machine
// (protocol/mail/mailbox/machine.ts) for relay-mailbox.ts: it charges storage budgets, sends
// envelopes to the owner's socket, sets the alarm, and reports the metrics.
//
// A *put* is a request to store one envelope. A *payer* is the address or user whose budget a write
// is charged to.

import type { Budget, Payer } from '../../protocol/core/edge/budget/budget.ts'
import { findQuotaProblem } from '../../protocol/core/edge/budget/quota.ts'
import type { Metrics } from '../../protocol/core/edge/metrics.ts'
import { fixedLimits } from '../../protocol/core/edge/settings/fixed-limits.ts'
import { envelopeCost, RELEASED_BYTES_MIN } from '../../protocol/mail/cost.ts'
import { encodeMail, type MailRefusal } from '../../protocol/mail/frames.ts'
import { MAILBOX_LIMITS, mailboxConfig } from '../../protocol/mail/mailbox/config.ts'
import { SEQ_LIMIT } from '../../protocol/mail/mailbox/cursor.ts'
import { MailboxMachine } from '../../protocol/mail/mailbox/machine.ts'
import type {
  Amount,
  Confirmation,
  MailboxInput,
  Page,
  Put,
  PutOutcome,
  PutResult,
  Refused,
  Window,
} from '../../protocol/mail/mailbox/types.ts'
import type { Alarm } from '../core/alarm.ts'
import type { LeasedSockets } from '../core/leased-sockets.ts'
import type { MetricsReporter } from '../core/metrics-reporter.ts'
import type { Pusher } from './push.ts'
import { type MailboxTables, SqliteEnvelopeStore } from './sqlite-store.ts'

/** The attachment of the owner's socket. */
export interface OwnerState {
  /** The machine's state for this socket. It is passed back to the machine after hibernation. */
  state: Uint8Array
}

/** The parts of the mailbox object that the queue uses. */
interface MailboxParts {
  readonly ctx: DurableObjectState
  readonly env: object
  readonly tables: MailboxTables
  /** Holds at most one socket, which is the owner's. */
  readonly sockets: LeasedSockets<OwnerState>
  readonly alarm: Alarm
  readonly budget: Budget
  readonly pusher: Pusher
  readonly reporter: MetricsReporter
  isOwnerOffline(): boolean
  sendToOwner(frames: readonly Uint8Array[]): void
}

export class EnvelopeQueue {
  readonly #parts: MailboxParts
  /** Loaded on first use, because many calls do not need it, and its index is slow to load. */
  #machine: MailboxMachine | undefined
  #storeFailures = 0
  /** The latest storage error. A put rethrows it if its cause was a Cloudflare quota. */
  #storeError: unknown
  /** The machine's count of stored and deleted envelopes at our last report of the metrics. */
  #reportedChanges = 0

  constructor(parts: MailboxParts) {
    this.#parts = parts
  }

  /** How often a read or a write of the storage has failed. */
  get storeFailures(): number {
    return this.#storeFailures
  }

  // ---- storing, reading and deleting ------------------------------------------------------------

  /**
   * Charges the budget for as many puts as it covers, stores them, and refunds those that stored
   * nothing new. Nothing is awaited between the writes, so the platform commits them together.
   */
  async payAndStore(puts: readonly Put[], payer: Payer): Promise<PutResult> {
    const { sockets, budget, pusher, reporter, isOwnerOffline } = this.#parts
    const pushRows = isOwnerOffline() ? pusher.rowsPerPush : 0
    const putCost = (put: Put) =>
      envelopeCost(put.envelope.length, put.ttlMs, wakesOwner(put) ? pushRows : 0)
    const paidCount = await budget.payInOrder(payer, puts.map(putCost))
    const paidPuts = puts.slice(0, paidCount)

    sockets.closeExpired()
    this.#storeError = undefined

    const { stored, refusal } = this.#storeUntilRefused(paidPuts)
    let needsPush = false

    for (const [index, put] of paidPuts.entries()) {
      const isNewlyStored = stored[index]?.known === false
      if (isNewlyStored) {
        needsPush ||= wakesOwner(put)
      } else {
        budget.refund(payer, putCost(put))
      }
    }

    // `#dispatch` reports the metrics only when an envelope was stored or deleted. Refusals and
    // duplicates are counted too, so we report them here.
    if (refusal !== undefined || stored.some(({ known }) => known)) {
      reporter.scheduleReport(payer)
    }

    if (needsPush && isOwnerOffline()) {
      pusher.notify()
    }

    // After a partial success, the sender repeats the rest and learns of the refusal then.
    if (refusal === undefined || stored.length > 0) {
      return { ok: true, stored }
    }

    if (findQuotaProblem(this.#storeError) !== undefined) {
      throw this.#storeError
    }

    return refusal
  }

  #storeUntilRefused(puts: readonly Put[]): { stored: Confirmation[]; refusal?: Refused } {
    const stored: Confirmation[] = []

    for (const put of puts) {
      const outcome = this.#dispatch({ kind: 'put', put }).outcome as PutOutcome
      if (!outcome.ok) {
        return { stored, refusal: outcome }
      }

      stored.push({ id: put.id, known: outcome.known, expiresAtMs: outcome.expiresAtMs })
    }

    return { stored }
  }

  /** Counts a put that never reaches `payAndStore`, because its sender may not write here. */
  countRefusal(reason: MailRefusal, payer: Payer): void {
    this.#loadMachine().countRefusal(reason)
    this.#parts.reporter.scheduleReport(payer)
  }

  /** Returns undefined if the cursor is malformed. */
  page(cursor: Uint8Array | undefined, limit: number): Page | undefined {
    const page = this.#loadMachine().page(cursor, limit, Date.now())
    this.#reportChanges()
    return page
  }

  /** Returns how many envelopes were deleted, or undefined if storage failed. */
  delete(ids: readonly Uint8Array[]): number | undefined {
    const { ctx, budget } = this.#parts
    const bytesBefore = this.stats().bytes
    const { deleted } = this.#dispatch({ kind: 'ack', ids })
    const freedBytes = bytesBefore - this.stats().bytes

    // Only a large amount is worth the request that credits it to the budget.
    if (freedBytes >= RELEASED_BYTES_MIN) {
      ctx.waitUntil(budget.release(freedBytes))
    }

    return deleted
  }

  /** Throws if storage fails. */
  deleteAll(): void {
    // Each deletion moves the next envelopes to the first page.
    const machine = this.#loadMachine()
    const firstPage = () => machine.page(undefined, Infinity, Date.now())?.envelopes ?? []

    for (let page = firstPage(); page.length > 0; page = firstPage()) {
      const deletedCount = this.delete(page.map(({ id }) => id)) ?? 0
      if (deletedCount === 0) {
        throw this.#storeError
      }
    }
  }

  stats(): Amount {
    return this.#loadMachine().stats(Date.now())
  }

  gauges(): Metrics {
    return this.#loadMachine().gauges(Date.now())
  }

  // ---- the owner's socket and the alarm ---------------------------------------------------------

  attachOwner(window: Window, cursor: Uint8Array): void {
    this.#dispatch({ kind: 'hello', window, cursor })
  }

  detachOwner(): void {
    if (this.#machine !== undefined) {
      this.#dispatch({ kind: 'ownerLeft' })
    }
  }

  wake(): void {
    this.#dispatch({ kind: 'wake' })
  }

  /** True if an envelope has yet to expire, or a failed deletion to be retried. */
  needsAlarm(): boolean {
    return this.#loadMachine().wakeAtMs !== undefined
  }

  /** Call this when the tables are deleted. */
  unload(): void {
    this.#machine = undefined
  }

  // ---- the machine ------------------------------------------------------------------------------

  /** Creates the machine if necessary. After hibernation, it resumes the owner's open socket. */
  #loadMachine(): MailboxMachine {
    if (this.#machine !== undefined) {
      return this.#machine
    }

    const { tables, env, sockets } = this.#parts
    const store = new SqliteEnvelopeStore(tables)
    const config = mailboxConfig(fixedLimits(MAILBOX_LIMITS, env))
    this.#machine = new MailboxMachine(store, config, randomIncarnation())

    for (const { state } of sockets.all.values()) {
      this.#dispatch({ kind: 'resumed', state })
    }

    return this.#machine
  }

  /** Runs the machine and performs its effects. Returns the result of a `put` or an `ack`. */
  #dispatch(input: MailboxInput) {
    const { sockets, alarm, sendToOwner } = this.#parts
    const result: { outcome?: PutOutcome; deleted?: number } = {}
    const frames: Uint8Array[] = []

    for (const effect of this.#loadMachine().receive(input, Date.now())) {
      switch (effect.kind) {
        case 'deleted':
          result.deleted = effect.envelopes
          break

        case 'outcome':
          result.outcome = effect.outcome
          break

        case 'storeFailed':
          this.#storeFailures++
          this.#storeError = effect.error
          break

        case 'push':
          frames.push(encodeMail({ ...effect.stored, kind: 'envelope', cursor: effect.cursor }))
          break

        case 'save':
          for (const [socket, owner] of sockets.all) {
            owner.state = effect.state
            sockets.save(socket)
          }
      }
    }

    sendToOwner(frames)
    alarm.noLaterThan(this.#loadMachine().wakeAtMs)

    // A connected owner will acknowledge the envelope shortly, so we wait and then report both
    // changes to the metrics service at once.
    const awaitsAck = (input.kind === 'put' || input.kind === 'hello') && sockets.all.size > 0
    if (!awaitsAck) {
      this.#reportChanges()
    }

    return result
  }

  /**
   * Reports stored and deleted envelopes to the metrics service. The cost of these reports is
   * included in the cost of each envelope.
   */
  #reportChanges(): void {
    const { changes } = this.#loadMachine()
    if (changes !== this.#reportedChanges) {
      this.#parts.reporter.scheduleReport(undefined)
    }

    this.#reportedChanges = changes
  }
}

/** Messages of low priority, such as receipts, cause no push notification. */
const wakesOwner = ({ priority }: Put) => priority !== 'low'

/** Returns a random number that distinguishes this run of the machine from earlier ones. */
function randomIncarnation(): number {
  const [high = 0, low = 0] = crypto.getRandomValues(new Uint32Array(2))
  return (high * 2 ** 32 + low) % SEQ_LIMIT
}
