// Cloudflare's prices for the Workers Paid plan in US dollars, from its public price pages. No other file has prices. After a change, run
// `npm run cost`.

export const AS_OF = '2026-11-21'
export const PLAN_DOLLARS = 5

/** The plan includes an amount a month. Beyond it, each million, or each stored GB a month, has a price. */
export interface Price {
  readonly included: number
  readonly perMillion: number
}

const MILLION = 1e6

export const PRICES = {
  workerRequests: { included: 10 * MILLION, perMillion: 0.3 },
  workerCpuMs: { included: 30 * MILLION, perMillion: 0.02 },
  objectRequests: { included: MILLION, perMillion: 0.15 },
  /** GB-seconds: an object that is running has 128 MB, whatever it uses. One that could sleep is not running. */
  objectGbSeconds: { included: 400_000, perMillion: 12.5 },
  rowsWritten: { included: 50 * MILLION, perMillion: 1 },
  storedGbMonths: { included: 5, perMillion: 0.2 * MILLION },
} as const satisfies Record<string, Price>

export type Meter = keyof typeof PRICES
export const METERS = Object.keys(PRICES) as readonly Meter[]

/** This many incoming messages of a socket are billed as one request. Outgoing messages are free. */
export const SOCKET_MESSAGES_IN_REQUEST = 20
export const OBJECT_GB = 0.128

/** The daily limits of the Free plan. */
export const FREE_A_DAY = {
  workerRequests: 100_000,
  objectRequests: 100_000,
  objectGbSeconds: 13_000,
  rowsWritten: 100_000,
} as const satisfies Partial<Record<Meter, number>>
export const FREE_STORED_GB = 5
