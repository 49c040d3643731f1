// The budget of attachments, which is separate from that of everything else, so that photos can
// never block text.
//
// The core's ledger assumes that data expires. A document's attachments stay for as long as the
// document does, so this ledger counts stored bytes until they have really been deleted.

import { type Amount, covers, dayOf, NOTHING, plus } from '../core/edge/budget/machine.ts'
import { integer } from '../core/edge/settings/setting-types.ts'
import { CHUNK_OVERHEAD_BYTES, chunkCount } from './layout.ts'

const MB = 1_000_000

export const ATTACHMENT_BUDGET_SCALE = /* @__PURE__ */ integer(
  'Multiplier for the [budget of attachments](operations.md#attachments), and so the gigabytes that they may take. 1 fits the Free plan, and 0 disables uploads',
  { default: 1, min: 0, max: 1_000_000 },
)

/** What one address, or one user of a closed edge, may upload in a day. */
export const PAYER_UPLOADS: Amount = { rows: 1_500, bytes: 50 * MB }
/** What all clients together may upload in a day. */
export const DEPLOYMENT_UPLOADS: Amount = { rows: 7_500, bytes: 250 * MB }
/** The part of the Free plan's 5 GB that the core's budget leaves to attachments. */
export const ATTACHMENTS_STORED_BYTES_MAX = 1_000 * MB

/**
 * The cost of an attachment apart from its chunks: its object and alarm, and its entries in this
 * ledger, in the backup catalog and in its document. It includes deleting all of them.
 */
const OBJECT_COST: Amount = { rows: 24, bytes: 24_576 }

export interface UploadTotals {
  readonly day: number
  readonly today: Amount
  readonly payers: ReadonlyMap<number, Amount>
  readonly storedBytes: number
}

export const NO_UPLOADS: UploadTotals = {
  day: 0,
  today: NOTHING,
  payers: /* @__PURE__ */ new Map(),
  storedBytes: 0,
}

export type Charge =
  | { readonly kind: 'granted'; readonly totals: UploadTotals }
  /** `problem` says which budget cannot cover the upload. */
  | { readonly kind: 'refused'; readonly problem: string }

export interface Upload {
  /** Undefined for a client on the edge's own machine, which is counted but not limited. */
  readonly payer: number | undefined
  readonly cost: Amount
  readonly nowMs: number
}

/** Each chunk is written once and deleted once. */
export function costOf(size: number): Amount {
  const chunks = chunkCount(size)
  return plus(OBJECT_COST, { rows: 2 * chunks, bytes: size + chunks * CHUNK_OVERHEAD_BYTES })
}

/** Charges a whole file at once, so that an upload never runs out of budget halfway. */
export function charge(before: UploadTotals, upload: Upload, scale: number): Charge {
  const { payer, cost, nowMs } = upload
  const day = dayOf(nowMs)
  const current = day > before.day ? NO_UPLOADS : before

  const today = plus(current.today, cost)
  const storedBytes = before.storedBytes + cost.bytes
  const totals = { day: Math.max(day, before.day), today, storedBytes, payers: current.payers }
  if (payer === undefined && scale > 0) {
    return { kind: 'granted', totals }
  }

  const account = payer ?? 0
  const spent = plus(current.payers.get(account) ?? NOTHING, cost)
  const problem = problemOf({ cost, spent, today, storedBytes }, scale)
  if (problem !== undefined) {
    return { kind: 'refused', problem }
  }

  const payers = new Map(current.payers).set(account, spent)
  return { kind: 'granted', totals: { ...totals, payers } }
}

/** The upload's own cost, and the totals that it would lead to. */
interface Outlook {
  readonly cost: Amount
  readonly spent: Amount
  readonly today: Amount
  readonly storedBytes: number
}

function problemOf({ cost, spent, today, storedBytes }: Outlook, scale: number) {
  const fits = (amount: Amount, { rows, bytes }: Amount) =>
    covers({ rows: rows * scale, bytes: bytes * scale }, amount)

  if (scale === 0) {
    return 'this edge does not store attachments'
  }
  if (!fits(cost, PAYER_UPLOADS)) {
    return 'the file is larger than the daily attachment budget of one address or user'
  }
  if (storedBytes > ATTACHMENTS_STORED_BYTES_MAX * scale) {
    return "the edge's storage for attachments is full"
  }
  if (!fits(spent, PAYER_UPLOADS)) {
    return 'the daily attachment budget of this address or user is used up'
  }
  if (!fits(today, DEPLOYMENT_UPLOADS)) {
    return "the edge's daily attachment budget is used up"
  }
  return undefined
}
