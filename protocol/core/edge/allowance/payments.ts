// Charges the writes of the Worker and the Durable Objects to their payers' daily allowances, which
// the objects of the `ledger` service count (account.ts).
//
// 1. Everything is drawn from the ledger before it is spent, so no allowance is ever exceeded.
// 2. To reduce calls to the ledger, each isolate holds a small advance for each payer.
// 3. Nobody waits for another payer's draw, so a failed object delays only its own accounts.
//
// This file chains promises with `then`, because a repository rule forbids `async` in this folder.

import { BoundedMap } from '../../base/containers/bounded-map.ts'
import { SerialQueue } from '../../base/promises.ts'
import {
  blameService,
  type Remote,
  type ServiceEnv,
  serviceClient,
  serviceObjectName,
} from '../service-object.ts'
import {
  type Cost,
  covers,
  type Draw,
  isGranted,
  NOTHING,
  plus,
  type Refill,
  utcDayNumber,
} from './account.ts'
import { type Disk, findDiskRefusal } from './full-disk.ts'
import { ADVANCE_MAX, LEDGER_OBJECTS } from './limits.ts'
import { isAccount, type PackedAccount, type Payer, splitAccount } from './payer.ts'
import { findQuotaProblem, quotaError } from './quota.ts'

/** The remote interface of the ledger's objects. `Account` (account.ts) documents the methods. */
export interface LedgerService {
  draw(payer: PackedAccount, cost: Cost, advance: Cost): Promise<Draw>
  drawForUpload(payer: PackedAccount, remaining: Cost, cost: Cost | undefined): Promise<Draw>
  refillReserve(payer: PackedAccount, refill: Refill): Promise<void>
}

const ledgerName = (payer: PackedAccount) => `/${splitAccount(payer).accountId % LEDGER_OBJECTS}`

/** Returns the object that has this payer's account. */
export function getLedger(env: ServiceEnv, payer: PackedAccount): Remote<LedgerService> {
  return serviceClient<LedgerService>(env, 'ledger', ledgerName(payer))
}

/** This is half of what the Worker waits for an object, which must not be blamed for the ledger. */
const DRAW_TIMEOUT_MS = 5_000
/** An isolate repeats a refusal for this long, so that a client's retries cost few calls. */
export const REFUSAL_CACHE_MS = 30_000
/** It repeats a failure for this long, so that queued payments do not each wait for the timeout. */
const FAILURE_CACHE_MS = 1_000

/** Pays without waiting, or throws `PaymentDue`. See `runCharged`. */
export type Charge = (payer: Payer, cost: Cost) => void

/** Interrupts a task of `runCharged`. It is not a failure, and must be passed on. */
export class PaymentDue extends Error {
  readonly payer: Payer
  readonly cost: Cost

  constructor(payer: Payer, cost: Cost) {
    super('a write must be paid for first')
    this.payer = payer
    this.cost = cost
  }
}

export interface PaymentsHost extends Disk {
  nowMs(): number
  /** Settles like the draw, unless that takes longer than `ms`. */
  withDeadline(drawing: Promise<Draw>, ms: number, onTimeout: () => never): Promise<Draw>
  /** Gets the errors that `tryToPay` and `payInOrder` do not throw. */
  logFailure(problem: string, error: unknown): void
}

/** Beyond this number, an isolate forgets its oldest advance, which wastes what was left of it. */
const ADVANCES_MAX = 16_384

/** All requests and objects in this isolate share these, so they often survive a hibernation. */
const isolateState = { day: 0, advances: new BoundedMap<PackedAccount, Advance>(ADVANCES_MAX) }

/**
 * Pays for the writes of one request or one object.
 *
 * @example
 * await payments.pay(payer, { rows: 2, bytes: value.length })
 * storage.kv.put(key, value)
 */
export class Payments {
  readonly #env: ServiceEnv
  readonly #host: PaymentsHost
  /**
   * Each payer's payments run one at a time. That keeps them in order, and lets queued payments use
   * the advance that an earlier one has drawn.
   */
  readonly #queues = new Map<PackedAccount, SerialQueue>()

  constructor(env: ServiceEnv, host: PaymentsHost) {
    this.#env = env
    this.#host = host
  }

  /**
   * Resolves when the write may happen. Rejects with a quota error (quota.ts), or with another if
   * the ledger fails.
   */
  pay(payer: Payer, cost: Cost): Promise<void> {
    const diskRefusal = findDiskRefusal(this.#host, payer, cost)
    if (diskRefusal !== undefined) {
      return Promise.reject(diskRefusal)
    }

    if (!isAccount(payer)) {
      return Promise.resolve()
    }

    const queue = this.#queues.get(payer) ?? new SerialQueue()
    this.#queues.set(payer, queue)

    return queue
      .run(() => this.#spendOrDraw(payer, cost))
      .finally(() => queue.size === 0 && this.#queues.delete(payer))
  }

  /** Pays for an optional write. Resolves to false if that fails, and the write must be skipped. */
  tryToPay(payer: Payer, cost: Cost): Promise<boolean> {
    return this.pay(payer, cost).then(
      () => true,
      (error: unknown) => {
        if (findQuotaProblem(error) === undefined) {
          this.#host.logFailure('an optional write could not be paid for', error)
        }

        return false
      },
    )
  }

  /**
   * Pays for as many of the leading writes as possible, and resolves to their number. Rejects like
   * `pay` if it cannot pay for the first.
   */
  payInOrder(payer: Payer, costs: readonly Cost[]): Promise<number> {
    const paySeparately = (error: unknown) => {
      const [first] = costs
      if (first === undefined || costs.length === 1) {
        throw error
      }

      return this.pay(payer, first).then(() => this.#payRemaining(1, payer, costs))
    }

    // Try to pay for all writes at once. If that is refused, a part of them may still fit.
    return this.pay(payer, costs.reduce(plus, NOTHING)).then(() => costs.length, paySeparately)
  }

  /** Pays for the writes from `index` on, and resolves to the index of the first unpaid one. */
  #payRemaining(index: number, payer: Payer, costs: readonly Cost[]): Promise<number> {
    const cost = costs[index]
    if (cost === undefined) {
      return Promise.resolve(index)
    }

    return this.tryToPay(payer, cost).then((isPaid) =>
      isPaid ? this.#payRemaining(index + 1, payer, costs) : index,
    )
  }

  /** Calls `Account.drawForUpload`. The parts of a file are too large for an advance to help. */
  payForUpload(payer: Payer, remaining: Cost, cost: Cost | undefined): Promise<unknown> {
    const diskRefusal = findDiskRefusal(this.#host, payer, remaining)
    if (diskRefusal !== undefined) {
      return Promise.reject(diskRefusal)
    }

    return isAccount(payer)
      ? this.#requireGrant(payer, getLedger(this.#env, payer).drawForUpload(payer, remaining, cost))
      : Promise.resolve()
  }

  /**
   * Runs a task that learns its cost while it holds a lock, and so must not wait for the ledger.
   * The task calls `charge` before it changes anything. If the advance is too small, that
   * interrupts the task, which releases its lock. We then pay, and run it again.
   */
  runCharged<Result>(task: (charge: Charge) => Promise<Result>): Promise<Result> {
    // We hold on to the payment until the task is back, so that no other write can spend it.
    let held: PaymentDue | undefined
    const releaseHeld = () => {
      if (held !== undefined) {
        this.refund(held.payer, held.cost)
        held = undefined
      }
    }

    let refundCharge = () => {}
    const charge: Charge = (payer, cost) => {
      releaseHeld()

      const diskRefusal = findDiskRefusal(this.#host, payer, cost)
      if (diskRefusal !== undefined) {
        throw diskRefusal
      }

      if (isAccount(payer) && !this.#getAdvance(payer).trySpend(cost)) {
        throw new PaymentDue(payer, cost)
      }

      refundCharge = () => this.refund(payer, cost)
    }

    const payAndRepeat = (error: unknown): Promise<Result> => {
      // If Cloudflare refuses the write itself, a page's retries must not use up the allowance.
      if (findQuotaProblem(error) !== undefined) {
        refundCharge()
      }

      if (!(error instanceof PaymentDue)) {
        throw error
      }

      return this.pay(error.payer, error.cost).then(() => {
        held = error
        return task(charge).catch(payAndRepeat)
      })
    }

    return task(charge).catch(payAndRepeat).finally(releaseHeld)
  }

  /**
   * Call this if a write was paid for but did not happen. The ledger is not told, so the amount can
   * only be spent on a later write of the same payer in this isolate.
   */
  refund(payer: Payer, cost: Cost): void {
    if (isAccount(payer)) {
      this.#getAdvance(payer).refund(cost)
    }
  }

  /** Pays from the advance, and draws whatever is missing from the ledger. */
  #spendOrDraw(payer: PackedAccount, cost: Cost): Promise<void> | undefined {
    const advance = this.#getAdvance(payer)
    if (advance.trySpend(cost)) {
      return undefined
    }

    advance.throwIfRefused(cost, this.#host.nowMs())
    const { missing, wanted } = advance.spendRest(cost)

    return this.#requireGrant(payer, getLedger(this.#env, payer).draw(payer, missing, wanted)).then(
      (granted) => advance.add(granted),
      (error: unknown) => {
        advance.undoSpendRest(cost, missing)

        // A reserve can be refilled at any moment, so we do not remember that it was too small.
        const nowMs = this.#host.nowMs()
        if (findQuotaProblem(error) === undefined) {
          advance.lastRefusal = { error, missing: NOTHING, untilMs: nowMs + FAILURE_CACHE_MS }
        } else if (splitAccount(payer).purpose !== 'recovery') {
          advance.lastRefusal = { error, missing, untilMs: nowMs + REFUSAL_CACHE_MS }
        }

        throw error
      },
    )
  }

  /** Resolves to the advance of a draw that the ledger grants, and otherwise rejects. */
  #requireGrant(payer: PackedAccount, drawing: Promise<Draw>): Promise<Cost> {
    const onTimeout = () => {
      const objectName = serviceObjectName('ledger', ledgerName(payer))
      throw blameService(new Error('the ledger has not answered in time'), objectName)
    }

    return this.#host
      .withDeadline(drawing, DRAW_TIMEOUT_MS, onTimeout)
      .then((draw) => (isGranted(draw) ? draw.advance : Promise.reject(quotaError(draw.exhausted))))
  }

  /** Advances expire at 00:00 UTC, so that nobody can accumulate them over several days. */
  #getAdvance(payer: PackedAccount): Advance {
    const day = utcDayNumber(this.#host.nowMs())
    if (day !== isolateState.day) {
      isolateState.day = day
      isolateState.advances.clear()
    }

    const advance = isolateState.advances.get(payer) ?? new Advance()
    isolateState.advances.set(payer, advance)

    return advance
  }
}

// ---- advances -----------------------------------------------------------------------------------

// An advance exists only in memory, so what is left of it is wasted when the isolate ends. To keep
// that waste small, a payer's first draw covers only the current write. Each later draw also asks
// for half of what the payer has spent here so far, up to `ADVANCE_MAX`.
//
// Rows and bytes are counted separately, so an advance can lack one and have the other.

interface RefusedDraw {
  readonly error: unknown
  /** A draw of at least this much would be refused again. */
  readonly missing: Cost
  readonly untilMs: number
}

class Advance {
  lastRefusal: RefusedDraw | undefined
  #unspent = NOTHING
  #spent = NOTHING

  /** Returns false, and spends nothing, unless the advance covers all of the cost. */
  trySpend(cost: Cost): boolean {
    const isCovered = covers(this.#unspent, cost)
    if (isCovered) {
      this.#spend(cost)
    }

    return isCovered
  }

  /**
   * Pays what it can of a larger cost, so that other requests cannot spend that while we wait for
   * the ledger. Returns what is still missing, and the next advance to ask for.
   */
  spendRest(cost: Cost): { readonly missing: Cost; readonly wanted: Cost } {
    const missing = minus(cost, this.#unspent)
    const target = {
      rows: Math.min(ADVANCE_MAX.rows, Math.floor(this.#spent.rows / 2)),
      bytes: Math.min(ADVANCE_MAX.bytes, Math.floor(this.#spent.bytes / 2)),
    }

    this.#spend(cost)
    return { missing, wanted: minus(target, this.#unspent) }
  }

  undoSpendRest(cost: Cost, missing: Cost): void {
    this.add(minus(cost, missing))
    this.#spent = minus(this.#spent, cost)
  }

  /** Takes back a cost that was paid in full. */
  refund(cost: Cost): void {
    this.undoSpendRest(cost, NOTHING)
  }

  add(amount: Cost): void {
    this.#unspent = plus(this.#unspent, amount)
  }

  /** Repeats the ledger's recent refusal, if this cost would need at least as large a draw. */
  throwIfRefused(cost: Cost, nowMs: number): void {
    const refusal = this.lastRefusal
    const isRecent = refusal !== undefined && nowMs < refusal.untilMs
    if (isRecent && covers(minus(cost, this.#unspent), refusal.missing)) {
      throw refusal.error
    }
  }

  #spend(cost: Cost): void {
    this.#unspent = minus(this.#unspent, cost)
    this.#spent = plus(this.#spent, cost)
  }
}

/** Subtracts `b` from `a`, but never goes below zero. */
function minus(a: Cost, b: Cost): Cost {
  return { rows: Math.max(0, a.rows - b.rows), bytes: Math.max(0, a.bytes - b.bytes) }
}
