// Decides whether a network can afford an upload. The functions here are pure, and
// durable-objects/features/attachments/attachment-budget.ts stores the totals that they return.
// Attachments have a budget of their own, so that uploading photos can never block text messages.
//
// The edge's general budget assumes that data expires. A document's attachments stay for as long as
// the document does, so this ledger counts stored bytes until they have really been deleted. A cost
// is an `Amount`: the database rows that are written, and the bytes that are stored.

import type { Scales } from '../../core/edge/budget/limits.ts'
import { type Amount, covers, NOTHING, plus, utcDayNumber } from '../../core/edge/budget/machine.ts'
import { isAccount, type Payer } from '../../core/edge/budget/payer.ts'
import { integer } from '../../core/edge/settings/setting-types.ts'
import { chunkIndexes, sealedLength } from './limits.ts'

const MB = 1_000_000

export const ATTACHMENT_BUDGET_SCALE = /* @__PURE__ */ integer(
  "Multiplier for each network's [budget of attachments](operations.md#attachments), and so the gigabytes that they may take. With one network, 1 fits the Free plan. 0 disables uploads",
  { default: 1, min: 0, max: 1_000_000 },
)

export function getBudgetScale(env: {
  readonly ATTACHMENT_BUDGET_SCALE?: string | number
}): number {
  return ATTACHMENT_BUDGET_SCALE.read('ATTACHMENT_BUDGET_SCALE', env.ATTACHMENT_BUDGET_SCALE)
}

/** What one address, or one user of an edge with logins, may upload in a day. */
const PAYER_UPLOADS: Amount = { rows: 1_500, bytes: 50 * MB }
/** What all clients of a network together may upload in a day. */
export const NETWORK_UPLOADS: Amount = { rows: 7_500, bytes: 250 * MB }
/** The part of the Free plan's 5 GB that the core's budget leaves to attachments. */
export const ATTACHMENTS_STORED_BYTES_MAX = 1_000 * MB
/** The part of that storage which one address or user may take. */
const PAYER_STORED_BYTES_MAX = 250 * MB

/** A payer is light until it has used this share of its own allowance, and heavy from then on. */
const LIGHT_PAYER_ALLOWANCE_SHARE = 0.1
/** Heavy payers may fill this share of the network's budget. The rest is for light ones. */
const HEAVY_PAYERS_NETWORK_SHARE = 0.8

/**
 * The cost of an attachment apart from its chunks: its object and alarm, and its entries in this
 * ledger, in the backup catalog and in its document. It includes deleting all of them.
 */
const OBJECT_COST: Amount = { rows: 24, bytes: 24_576 }

const RAISE_NETWORK = 'raise ATTACHMENT_BUDGET_SCALE at the edge'
const RAISE_PAYER = 'raise both USER_BUDGET_SCALE and ATTACHMENT_BUDGET_SCALE at the edge'

export interface UploadTotals {
  /** The day that `today` and `payers` count, in days since 1970. */
  readonly day: number
  /** What all payers together have uploaded on that day. */
  readonly today: Amount
  /** What each payer has uploaded on that day. `storedByPayer` below covers all days. */
  readonly payers: ReadonlyMap<number, Amount>
  /** The bytes that are stored now, whenever they were uploaded. */
  readonly storedBytes: number
  readonly storedByPayer: ReadonlyMap<number, number>
}

export const NO_UPLOADS: UploadTotals = {
  day: 0,
  today: NOTHING,
  payers: /* @__PURE__ */ new Map(),
  storedBytes: 0,
  storedByPayer: /* @__PURE__ */ new Map(),
}

export type Charge =
  | { readonly kind: 'granted'; readonly totals: UploadTotals }
  /** `problem` says which budget cannot cover the upload, and after a `;` how to raise it. */
  | { readonly kind: 'refused'; readonly problem: string }

export interface Upload {
  /** An upload that is charged to no account is counted, but not limited. */
  readonly payer: Payer
  /** The cost of the chunk that has arrived. */
  readonly cost: Amount
  /** The cost of that chunk and of all that are still to come. */
  readonly remaining: Amount
  readonly nowMs: number
}

/** An upload whose payer is an account, and is therefore limited. */
type LimitedUpload = Upload & { readonly payer: number }

/** Each chunk is written once and deleted once, and changes two rows of the ledger. */
const ROWS_PER_CHUNK = 4

/** Returns the cost of a whole file. */
export function uploadCost(fileBytes: number): Amount {
  return costOfChunks(fileBytes, new Set(chunkIndexes(fileBytes)))
}

/** Returns the cost of an attachment of which only the chunks with these indexes have arrived. */
export function costOfChunks(fileBytes: number, indexes: ReadonlySet<number>): Amount {
  return chunkIndexes(fileBytes)
    .filter((index) => indexes.has(index))
    .map((index) => ({ rows: ROWS_PER_CHUNK, bytes: sealedLength(fileBytes, index) }))
    .reduce(plus, OBJECT_COST)
}

/**
 * Charges one chunk of an upload, and returns the new totals or a refusal. Only the chunk that has
 * arrived is charged, so merely announcing a large file takes nothing from others. The rest of the
 * file must fit the budgets too, so that an upload that could never finish fails with its first
 * chunk.
 */
export function charge(before: UploadTotals, upload: Upload, scales: Scales): Charge {
  const { payer, cost, nowMs } = upload
  if (scales.network === 0) {
    return { kind: 'refused', problem: `this edge does not store attachments; ${RAISE_NETWORK}` }
  }

  const day = utcDayNumber(nowMs)
  const isNewDay = day > before.day
  const totals = isNewDay ? { ...before, day, today: NOTHING, payers: new Map() } : before

  const payers = new Map(totals.payers)
  if (isAccount(payer)) {
    const problem = findShortfall(totals, { ...upload, payer }, scales)
    if (problem !== undefined) {
      return { kind: 'refused', problem }
    }

    payers.set(payer, plus(payers.get(payer) ?? NOTHING, cost))
  }

  const today = plus(totals.today, cost)
  return { kind: 'granted', totals: { ...addStored(totals, payer, cost.bytes), today, payers } }
}

/** Counts bytes as stored, or as deleted if their number is negative. */
export function addStored(totals: UploadTotals, payer: Payer, bytes: number): UploadTotals {
  const storedByPayer = new Map(totals.storedByPayer)
  if (isAccount(payer)) {
    storedByPayer.set(payer, (storedByPayer.get(payer) ?? 0) + bytes)
  }

  return { ...totals, storedBytes: totals.storedBytes + bytes, storedByPayer }
}

/** Says which budget cannot cover the rest of an upload. Returns undefined if all of them can. */
function findShortfall(totals: UploadTotals, upload: LimitedUpload, scales: Scales) {
  if (!covers(scaleLimit(PAYER_UPLOADS, scales.payer), upload.remaining)) {
    return `the file is larger than the daily attachment budget of one address or user; ${RAISE_PAYER}`
  }

  return findStorageShortfall(totals, upload, scales) ?? findDailyShortfall(totals, upload, scales)
}

function findStorageShortfall(totals: UploadTotals, upload: LimitedUpload, scales: Scales) {
  const { payer, remaining: needed } = upload
  const payerBytes = (totals.storedByPayer.get(payer) ?? 0) + needed.bytes
  const payerBytesMax = PAYER_STORED_BYTES_MAX * scales.payer
  if (payerBytes > payerBytesMax) {
    return `the storage for the attachments of this address or user is full; ${RAISE_PAYER}`
  }

  const isLightPayer = payerBytes <= LIGHT_PAYER_ALLOWANCE_SHARE * payerBytesMax
  const usableShare = isLightPayer ? 1 : HEAVY_PAYERS_NETWORK_SHARE
  const networkBytes = totals.storedBytes + needed.bytes
  if (networkBytes > ATTACHMENTS_STORED_BYTES_MAX * scales.network * usableShare) {
    return `the storage for the attachments of this network is full; ${RAISE_NETWORK}`
  }

  return undefined
}

function findDailyShortfall(totals: UploadTotals, upload: LimitedUpload, scales: Scales) {
  const needed = upload.remaining
  const payerTotal = plus(totals.payers.get(upload.payer) ?? NOTHING, needed)
  if (!covers(scaleLimit(PAYER_UPLOADS, scales.payer), payerTotal)) {
    return `the daily attachment budget of this address or user is used up; ${RAISE_PAYER}`
  }

  const lightPayerLimit = scaleLimit(PAYER_UPLOADS, scales.payer, LIGHT_PAYER_ALLOWANCE_SHARE)
  const isLightPayer = covers(lightPayerLimit, payerTotal)
  const usableShare = isLightPayer ? 1 : HEAVY_PAYERS_NETWORK_SHARE
  const networkTotal = plus(totals.today, needed)
  if (!covers(scaleLimit(NETWORK_UPLOADS, scales.network, usableShare), networkTotal)) {
    return `the daily attachment budget of this network is used up; ${RAISE_NETWORK}`
  }

  return undefined
}

function scaleLimit({ rows, bytes }: Amount, scale: number, share = 1): Amount {
  return { rows: rows * scale * share, bytes: bytes * scale * share }
}
