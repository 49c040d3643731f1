// Cloudflare's billing meters and the Free plan's daily limits, for the production-like mode of
// `waypost/test`. Sources, as of 2026-12-26:
// developers.cloudflare.com/durable-objects/platform/pricing and /workers/platform/limits.

import { DAY_MS } from '../base/units.ts'

/**
 * Number of incoming socket messages that Cloudflare bills as one request. Outgoing messages are
 * free.
 */
const MESSAGES_PER_REQUEST = 20
/** The amount of memory that an awake object is billed for, regardless of its actual use. */
const OBJECT_GB = 0.128

/** The amounts that Cloudflare bills. */
export interface Usage {
  readonly workerRequests: number
  /** Calls and alarms, plus a twentieth of the incoming socket messages and pings. */
  readonly objectRequests: number
  readonly objectGbSeconds: number
  readonly rowsRead: number
  readonly rowsWritten: number
  /** The current size of all databases. Neither midnight nor `resetMeters()` resets it. */
  readonly storedBytes: number
}

/** The Free plan's daily limits. Usage resets at 00:00 UTC. */
export const FREE_PLAN: Usage = {
  workerRequests: 100_000,
  objectRequests: 100_000,
  objectGbSeconds: 13_000,
  rowsRead: 5_000_000,
  rowsWritten: 100_000,
  storedBytes: 5e9,
}

/**
 * The error messages that users of the Free plan have reported in public issues and logs.
 * Cloudflare's documentation does not list them.
 */
const LIMIT_ERRORS: Readonly<Record<keyof Usage, string>> = {
  workerRequests: 'error code: 1027',
  objectRequests: 'Exceeded allowed volume of requests in Durable Objects free tier.',
  objectGbSeconds: 'Exceeded allowed duration in Durable Objects free tier.',
  rowsRead: 'Exceeded allowed rows read in Durable Objects free tier.',
  rowsWritten: 'Exceeded allowed rows written in Durable Objects free tier.',
  storedBytes:
    'Exceeded allowed bytes stored in Durable Objects free tier. Only writes shrinking your database size are allowed.',
}

const COUNTERS = [
  'workerRequests',
  'calls',
  'alarms',
  'socketMessages',
  'pings',
  'wakeUps',
  'awakeMs',
  'rowsRead',
  'rowsWritten',
  'storedBytes',
  'chargedRows',
  'chargedBytes',
] as const

/**
 * One of `workerRequests`, `calls`, `alarms`, `socketMessages`, `pings`, `wakeUps`, `awakeMs`,
 * `rowsRead`, `rowsWritten` and `storedBytes`, or `chargedRows` and `chargedBytes`, which are what
 * Waypost has charged to the daily allowances of all users.
 */
export type Counter = (typeof COUNTERS)[number]
type Totals = Record<Counter, number>

/** What Cloudflare would bill, together with the counters from which it is computed. */
export interface Meters extends Usage, Readonly<Totals> {
  /**
   * Each counter by route, class or method, for example `by.calls['SignalingRoom.fetch']` and
   * `by.pings.SignalingRoom`.
   */
  readonly by: Readonly<Record<Counter, Readonly<Record<string, number>>>>
}

export class BillingLedger {
  #limits: Partial<Usage> = {}
  readonly #amountsByLabel = mapCounters((): Record<string, number> => ({}))
  /** The usage that counts against the daily limits. Unlike the meters, it survives `reset`. */
  #today = mapCounters(() => 0)
  #day = 0

  /** Replaces the daily limits. Usage that they omit is unlimited. */
  setLimits(limits: Partial<Usage>): void {
    this.#limits = limits
  }

  add(counter: Counter, label: string, amount: number, nowMs: number): void {
    if (amount === 0) {
      return
    }

    this.#amountsByLabel[counter][label] = (this.#amountsByLabel[counter][label] ?? 0) + amount
    this.#totalsOfDay(nowMs)[counter] += amount
  }

  /** Returns Cloudflare's error message if one of these meters has reached its daily limit. */
  findLimitError(nowMs: number, ...meters: readonly (keyof Usage)[]): string | undefined {
    const used = toUsage(this.#totalsOfDay(nowMs))
    const meter = meters.find(
      (name) => used[name] >= (this.#limits[name] ?? Number.POSITIVE_INFINITY),
    )

    return meter && LIMIT_ERRORS[meter]
  }

  meters(): Meters {
    const totals = mapCounters((counter) =>
      Object.values(this.#amountsByLabel[counter]).reduce((a, b) => a + b, 0),
    )
    const by = mapCounters((counter) => ({ ...this.#amountsByLabel[counter] }))

    return { ...totals, ...toUsage(totals), by }
  }

  /** Starts a new measurement. Today's earlier usage still counts against the limits. */
  reset(): void {
    for (const counter of COUNTERS) {
      if (counter !== 'storedBytes') {
        this.#amountsByLabel[counter] = {}
      }
    }
  }

  /** Starts from zero on a new day, except for the stored bytes. */
  #totalsOfDay(nowMs: number): Totals {
    const day = Math.floor(nowMs / DAY_MS)
    if (day !== this.#day) {
      this.#today = { ...mapCounters(() => 0), storedBytes: this.#today.storedBytes }
    }

    this.#day = day
    return this.#today
  }
}

function toUsage(totals: Totals): Usage {
  const { calls, alarms, socketMessages, pings, awakeMs } = totals
  return {
    ...totals,
    objectRequests: calls + alarms + (socketMessages + pings) / MESSAGES_PER_REQUEST,
    objectGbSeconds: (awakeMs / 1_000) * OBJECT_GB,
  }
}

function mapCounters<Value>(valueFor: (counter: Counter) => Value): Record<Counter, Value> {
  return Object.fromEntries(COUNTERS.map((name) => [name, valueFor(name)])) as Record<
    Counter,
    Value
  >
}
