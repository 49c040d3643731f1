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
import { envelopeCost, REFUND_BYTES_MIN } from '../../protocol/mail/cost.ts'
import { encodeMail } from '../../protocol/mail/frames.ts'
import { MAILBOX_LIMITS, mailboxConfig } from '../../protocol/mail/mailbox/config.ts'
import { SEQ_LIMIT } from '../../protocol/mail/mailbox/cursor.ts'
import { MailboxMachine } from '../../protocol/mail/mailbox/machine.ts'
import type {
  Amount,
  BatchOutcome,
  Confirmation,
  MailboxEffect,
  MailboxInput,
  Page,
  Put,
  Refused,
  Window,
} from '../../protocol/mail/mailbox/types.ts'
import type { MailRefusal } from '../../protocol/mail/put-request.ts'
import type { Alarm } from '../core/alarm.ts'
import type { LeasedSockets } from '../core/leased-sockets.ts'
import type { MetricsReporter } from '../core/metrics-reporter.ts'
import type { Pusher } from './push.ts'
import { SqliteEnvelopeStore } from './sqlite-envelope-store.ts'
import type { MailboxTables } from './tables.ts'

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

/** The effects that answer an input, which the queue passes on instead of performing them. */
type Answer = Extract<MailboxEffect, { kind: 'outcome' | 'deleted' | 'storeFailed' }>

interface StoringResult {
  readonly stored: readonly Confirmation[]
  /** The stored puts that were not duplicates. */
  readonly newPuts: readonly Put[]
  /** Set if a put was refused. The puts after it were not tried. */
  readonly refusal?: Refused
  /** The storage error that has caused the refusal, if any. */
  readonly storeError?: unknown
}

type DeletionResult =
  | { readonly ok: true; readonly deletedCount: number }
  | { readonly ok: false; readonly storeError: unknown }

/**
 * Reports of the metrics are normally charged to a payer too. We pass this instead when we report
 * that an envelope was stored or deleted, because the envelope's price already covers that.
 */
const PREPAID: Payer = undefined

export class EnvelopeQueue {
  readonly #parts: MailboxParts
  /** Loaded on first use, because many calls do not need it, and its index is slow to load. */
  #machine: MailboxMachine | undefined
  #storeFailures = 0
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
   * nothing new. The result confirms only the leading puts that were stored, and the sender repeats
   * the rest. Nothing is awaited between the writes, so the platform commits them together.
   */
  async payAndStore(puts: readonly Put[], payer: Payer): Promise<BatchOutcome> {
    const { sockets, budget, pusher, reporter, isOwnerOffline } = this.#parts
    const pushRows = isOwnerOffline() ? pusher.rowsPerPush : 0
    const costOf = (put: Put) =>
      envelopeCost(put.envelope.length, put.ttlMs, notifiesOwner(put) ? pushRows : 0)
    const paidCount = await budget.payInOrder(payer, puts.map(costOf))
    const paidPuts = puts.slice(0, paidCount)

    sockets.closeExpired()
    const result = this.#storeUntilRefused(paidPuts)
    const { newPuts } = result

    // A put has stored nothing if it was a duplicate, was refused, or came after a refusal.
    const wastedPuts = paidPuts.filter((put) => !newPuts.includes(put))
    for (const put of wastedPuts) {
      budget.refund(payer, costOf(put))
    }

    // The refund included the price of reporting these puts, so that report is charged separately.
    if (wastedPuts.length > 0) {
      reporter.scheduleReport(payer)
    }

    if (newPuts.some(notifiesOwner) && isOwnerOffline()) {
      pusher.notify()
    }

    return toBatchOutcome(result)
  }

  #storeUntilRefused(puts: readonly Put[]): StoringResult {
    const stored: Confirmation[] = []
    const newPuts: Put[] = []

    for (const put of puts) {
      const answers = this.#dispatch({ kind: 'put', put })
      const outcome = answers.find((answer) => answer.kind === 'outcome')?.outcome
      if (outcome === undefined) {
        throw new Error('the mailbox machine has not answered a put')
      }

      if (!outcome.ok) {
        return { stored, newPuts, refusal: outcome, storeError: findStoreError(answers) }
      }

      const { known: isDuplicate, expiresAtMs } = outcome
      stored.push({ id: put.id, known: isDuplicate, expiresAtMs })
      if (!isDuplicate) {
        newPuts.push(put)
      }
    }

    return { stored, newPuts }
  }

  /** Counts a put that never reaches `payAndStore`, because its sender may not write here. */
  countRefusal(reason: MailRefusal, payer: Payer): void {
    this.#loadMachine().countRefusal(reason)
    this.#parts.reporter.scheduleReport(payer)
  }

  /** Returns undefined if the cursor is malformed. */
  page(cursor: Uint8Array | undefined, limit: number): Page | undefined {
    const machine = this.#loadMachine()
    const page = machine.page(cursor, limit, Date.now())
    this.#reportChanges(machine)
    return page
  }

  /** Returns how many envelopes were deleted, or undefined if storage failed. */
  delete(ids: readonly Uint8Array[]): number | undefined {
    const result = this.#deleteAndRefund(ids)
    return result.ok ? result.deletedCount : undefined
  }

  /** Throws if storage fails. */
  deleteAll(): void {
    // Each deletion moves the next envelopes to the first page.
    const machine = this.#loadMachine()
    const firstPage = () => machine.page(undefined, Infinity, Date.now())?.envelopes ?? []

    for (let page = firstPage(); page.length > 0; page = firstPage()) {
      const result = this.#deleteAndRefund(page.map(({ id }) => id))
      if (!result.ok) {
        throw result.storeError
      }
    }
  }

  #deleteAndRefund(ids: readonly Uint8Array[]): DeletionResult {
    const { ctx, budget } = this.#parts
    const bytesBefore = this.stats().bytes
    const answers = this.#dispatch({ kind: 'ack', ids })
    const freedBytes = bytesBefore - this.stats().bytes

    // Only a large amount is worth the request that credits it to the budget.
    if (freedBytes >= REFUND_BYTES_MIN) {
      ctx.waitUntil(budget.release(freedBytes))
    }

    const deleted = answers.find((answer) => answer.kind === 'deleted')
    return deleted === undefined
      ? { ok: false, storeError: findStoreError(answers) }
      : { ok: true, deletedCount: deleted.envelopes }
  }

  stats(): Amount {
    return this.#loadMachine().stats(Date.now())
  }

  gauges(): Metrics {
    return this.#loadMachine().gauges(Date.now())
  }

  // ---- the owner's socket and the alarm ---------------------------------------------------------

  attachOwner(window: Window, cursor: Uint8Array): void {
    this.#dispatch({ kind: 'ownerConnected', window, cursor })
  }

  detachOwner(): void {
    if (this.#machine !== undefined) {
      this.#dispatch({ kind: 'ownerLeft' })
    }
  }

  onAlarm(): void {
    this.#dispatch({ kind: 'wake' })
  }

  /** True if an envelope has yet to expire, or a failed deletion to be retried. */
  needsAlarm(): boolean {
    return this.#loadMachine().wakeAtMs !== undefined
  }

  /**
   * Loads the machine now. Call this before accepting a new socket, because loading assumes that
   * any open socket has survived hibernation.
   */
  load(): void {
    this.#loadMachine()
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
    const machine = new MailboxMachine(store, config, randomIncarnation())
    this.#machine = machine

    for (const { state } of sockets.all.values()) {
      this.#run(machine, { kind: 'ownerRestored', state })
    }

    return machine
  }

  #dispatch(input: MailboxInput): Answer[] {
    return this.#run(this.#loadMachine(), input)
  }

  /**
   * Passes an input to the machine, performs its effects, and brings the alarm and the metrics up
   * to date. Returns the effects that answer the input.
   */
  #run(machine: MailboxMachine, input: MailboxInput): Answer[] {
    const { sockets, alarm, sendToOwner } = this.#parts
    const answers: Answer[] = []
    const frames: Uint8Array[] = []

    for (const effect of machine.receive(input, Date.now())) {
      switch (effect.kind) {
        case 'deliver':
          frames.push(encodeMail({ ...effect.stored, kind: 'envelope', cursor: effect.cursor }))
          break

        case 'save':
          for (const [socket, owner] of sockets.all) {
            owner.state = effect.state
            sockets.save(socket)
          }
          break

        case 'storeFailed':
          this.#storeFailures++
          answers.push(effect)
          break

        default:
          answers.push(effect)
      }
    }

    sendToOwner(frames)
    alarm.noLaterThan(machine.wakeAtMs)

    // A connected owner will acknowledge the envelope shortly, so we wait and then report both
    // changes to the metrics service at once.
    const mayHaveDelivered = input.kind === 'put' || input.kind === 'ownerConnected'
    const awaitsAck = mayHaveDelivered && sockets.all.size > 0
    if (!awaitsAck) {
      this.#reportChanges(machine)
    }

    return answers
  }

  /** Schedules a report of the metrics, if an envelope was stored or deleted since the last. */
  #reportChanges({ changes }: MailboxMachine): void {
    if (changes !== this.#reportedChanges) {
      this.#parts.reporter.scheduleReport(PREPAID)
    }

    this.#reportedChanges = changes
  }
}

function toBatchOutcome({ stored, refusal, storeError }: StoringResult): BatchOutcome {
  // After a partial success, the sender learns of the refusal when it repeats the rest.
  if (refusal === undefined || stored.length > 0) {
    return { ok: true, stored }
  }

  // The Worker turns an exhausted Cloudflare quota into an error that says so.
  if (findQuotaProblem(storeError) !== undefined) {
    throw storeError
  }

  return refusal
}

function findStoreError(answers: readonly Answer[]): unknown {
  return answers.findLast((answer) => answer.kind === 'storeFailed')?.error
}

/** Messages of low priority, such as receipts, cause no push notification. */
const notifiesOwner = ({ priority }: Put) => priority !== 'low'

/** Returns a random number that distinguishes this run of the machine from earlier ones. */
function randomIncarnation(): number {
  const [high = 0, low = 0] = crypto.getRandomValues(new Uint32Array(2))
  return (high * 2 ** 32 + low) % SEQ_LIMIT
}
