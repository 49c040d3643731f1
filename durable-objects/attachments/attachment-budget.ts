// The service that limits how much storage attachments (files that clients upload to the edge) may
// use. stored-attachment.ts calls `chargeChunk` before it stores a chunk, and `release` when it
// deletes a file. The rules are in protocol/attachments/budget.ts.
//
// We record what each attachment was charged, so that a repeated call neither charges nor credits
// it twice. Those records also serve as the list of all attachments.

import {
  ATTACHMENT_BUDGET_SCALE,
  addStored,
  charge,
  NO_UPLOADS,
  type UploadTotals,
  uploadCost,
} from '../../protocol/attachments/budget.ts'
import {
  type AttachmentBudgetService,
  type AttachmentEntry,
  type AttachmentPage,
  type AttachmentSearch,
  type ChunkCharge,
  parseObjectName,
} from '../../protocol/attachments/service.ts'
import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import { type Amount, NOTHING } from '../../protocol/core/edge/budget/machine.ts'
import { markStored } from '../core/storage-events.ts'

const TOTALS_KEY = 'totals'

const CHARGES_PREFIX = 'charged/'
/** The records that one call of `list` reads. */
const PAGE_ROWS = 1_000

interface ChargeRecord {
  /** Whoever began the upload pays for all of it, even from another address. */
  readonly payer: Payer
  readonly userId: string | undefined
  readonly size: number
  readonly uploadedAtMs: number
  /** The total for the chunks that have arrived so far. */
  readonly charged: Amount
}

const minus = (a: Amount, b: Amount) => ({ rows: a.rows - b.rows, bytes: a.bytes - b.bytes })

export class AttachmentBudget implements AttachmentBudgetService {
  readonly #storage: DurableObjectStorage
  readonly #scale: number

  constructor(ctx: DurableObjectState, env: { readonly ATTACHMENT_BUDGET_SCALE?: string }) {
    this.#storage = ctx.storage
    this.#scale = ATTACHMENT_BUDGET_SCALE.read(
      'ATTACHMENT_BUDGET_SCALE',
      env.ATTACHMENT_BUDGET_SCALE,
    )
  }

  /** Charges for one chunk. Returns the reason for a refusal, or undefined if it may be stored. */
  chargeChunk(attachment: string, { index, size, userId, payer }: ChunkCharge): string | undefined {
    const { kv } = this.#storage
    const nowMs = Date.now()
    const newRecord = { payer, userId, size, uploadedAtMs: nowMs, charged: NOTHING }
    const record = kv.get<ChargeRecord>(CHARGES_PREFIX + attachment) ?? newRecord

    // Chunks arrive from the last to the first, so the total grows as the index falls. If it has
    // not grown, this chunk is a repeat and has been charged already.
    const charged = uploadCost(size, index)
    if (charged.bytes <= record.charged.bytes) {
      return undefined
    }

    const cost = minus(charged, record.charged)
    const remaining = minus(uploadCost(size), record.charged)
    const upload = { payer: record.payer, cost, remaining, nowMs }
    const result = charge(this.#totals, upload, this.#scale)
    if (result.kind === 'refused') {
      return result.problem
    }

    kv.put(TOTALS_KEY, result.totals)
    kv.put(CHARGES_PREFIX + attachment, { ...record, charged })
    markStored(this.#storage)

    return undefined
  }

  release(attachment: string): void {
    const { kv } = this.#storage
    const record = kv.get<ChargeRecord>(CHARGES_PREFIX + attachment)
    if (record !== undefined) {
      kv.put(TOTALS_KEY, addStored(this.#totals, record.payer, -record.charged.bytes))
      kv.delete(CHARGES_PREFIX + attachment)
    }
  }

  list(network: string, search: AttachmentSearch): AttachmentPage {
    const prefix = `${CHARGES_PREFIX}${network}/`
    const startAfter = prefix + (search.after ?? '')
    const rows = [...this.#storage.kv.list<ChargeRecord>({ prefix, startAfter, limit: PAGE_ROWS })]

    const entries = rows.map(([key, { userId, size, uploadedAtMs }]): AttachmentEntry => {
      return { ...parseObjectName(key.slice(CHARGES_PREFIX.length)), userId, size, uploadedAtMs }
    })
    const attachments = entries.filter((entry) => matchesSearch(entry, search))

    // Only a full page can have a successor.
    const lastKey = rows[PAGE_ROWS - 1]?.[0]
    return { attachments, next: lastKey?.slice(prefix.length) }
  }

  storedBytes(): number {
    return this.#totals.storedBytes
  }

  get #totals(): UploadTotals {
    return this.#storage.kv.get<UploadTotals>(TOTALS_KEY) ?? NO_UPLOADS
  }
}

/** A filter that is not set matches every attachment. */
function matchesSearch({ room, userId }: AttachmentEntry, search: AttachmentSearch): boolean {
  const isInRoom = (search.room ?? room) === room
  const isFromUser = (search.userId ?? userId) === userId

  return isInRoom && isFromUser
}
