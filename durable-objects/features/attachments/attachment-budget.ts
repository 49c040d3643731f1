// The service that limits how much storage attachments may use in each network.
// stored-attachment.ts calls `chargeChunk` before it stores a chunk, and `release` when it deletes
// a file. The rules are in protocol/features/attachments/budget.ts.
//
// We record what each attachment was charged, so that a repeated call neither charges nor credits
// it twice. Those records also serve as the list of all attachments.

import { networkOfRoom } from '../../../protocol/core/base/names.ts'
import { chargedNetwork } from '../../../protocol/core/edge/budget/budget.ts'
import {
  readScales,
  type ScaleSettings,
  type Scales,
} from '../../../protocol/core/edge/budget/limits.ts'
import { type Amount, NOTHING } from '../../../protocol/core/edge/budget/machine.ts'
import {
  fromStoredPayer,
  type StoredPayer,
  toStoredPayer,
} from '../../../protocol/core/edge/budget/payer.ts'
import {
  addStored,
  charge,
  costOfChunks,
  getBudgetScale,
  NO_UPLOADS,
  type UploadTotals,
  uploadCost,
} from '../../../protocol/features/attachments/budget.ts'
import { chunkIndexes } from '../../../protocol/features/attachments/limits.ts'
import {
  type AttachmentBudgetService,
  type AttachmentEntry,
  type AttachmentPage,
  type AttachmentSearch,
  type ChargeResult,
  type ChunkCharge,
  type FileCharge,
  parseObjectName,
} from '../../../protocol/features/attachments/service.ts'
import { markStored } from '../../core/storage-events.ts'

/** Followed by the name of a network. */
const TOTALS_PREFIX = 'totals/'
/** Followed by the name of the attachment's object, which begins with `<network>/`. */
const CHARGES_PREFIX = 'charged/'
/** The records that one call of `list` reads. */
const PAGE_ROWS = 1_000

/** Whoever began the upload pays for all of it, even from another address. */
interface ChargeRecord extends StoredPayer {
  /** The network whose budget was charged. */
  readonly network: string
  readonly userId: string | undefined
  /** The size of the whole file. */
  readonly size: number
  readonly uploadedAtMs: number
  /** The indexes of the chunks that have arrived so far, and their total. */
  readonly indexes: readonly number[]
  readonly charged: Amount
}

type ChargePlan =
  /** These are the values to store if the chunk is charged. */
  | { readonly kind: 'affordable'; readonly totals: UploadTotals; readonly record: ChargeRecord }
  | { readonly kind: 'already-charged' }
  | { readonly kind: 'quota'; readonly problem: string }

interface Settings extends ScaleSettings {
  readonly ATTACHMENT_BUDGET_SCALE?: string
}

const minus = (a: Amount, b: Amount) => ({ rows: a.rows - b.rows, bytes: a.bytes - b.bytes })

export class AttachmentBudget implements AttachmentBudgetService {
  readonly #storage: DurableObjectStorage
  readonly #env: Settings
  readonly #scales: Scales

  constructor(ctx: DurableObjectState, env: Settings) {
    this.#storage = ctx.storage
    this.#env = env
    this.#scales = readScales(env, getBudgetScale(env))
  }

  chargeChunk(objectName: string, chunk: ChunkCharge): ChargeResult {
    const plan = this.#planCharge(objectName, chunk, [chunk.index])
    if (plan.kind === 'quota') {
      return plan
    }

    if (plan.kind === 'affordable') {
      this.#storage.kv.put(TOTALS_PREFIX + plan.record.network, plan.totals)
      this.#storage.kv.put(CHARGES_PREFIX + objectName, plan.record)

      // This registers the object for backups, which is needed only once. A charge always comes
      // before a release.
      markStored(this.#storage)
    }

    return { kind: 'granted' }
  }

  checkFile(objectName: string, file: FileCharge): ChargeResult {
    const plan = this.#planCharge(objectName, file, chunkIndexes(file.fileBytes))
    return plan.kind === 'quota' ? plan : { kind: 'granted' }
  }

  release(objectName: string): void {
    const { kv } = this.#storage
    const record = kv.get<ChargeRecord>(CHARGES_PREFIX + objectName)
    if (record !== undefined) {
      const { network, charged } = record
      const totals = addStored(this.#readTotals(network), fromStoredPayer(record), -charged.bytes)
      kv.put(TOTALS_PREFIX + network, totals)
      kv.delete(CHARGES_PREFIX + objectName)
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

  storedBytes(): Map<string, number> {
    const rows = this.#storage.kv.list<UploadTotals>({ prefix: TOTALS_PREFIX })
    return new Map(
      Array.from(rows, ([key, totals]) => [key.slice(TOTALS_PREFIX.length), totals.storedBytes]),
    )
  }

  #planCharge(objectName: string, file: FileCharge, newIndexes: number[]): ChargePlan {
    const { fileBytes, userId, payer } = file
    const nowMs = Date.now()
    const newRecord = {
      ...toStoredPayer(payer),
      network: chargedNetwork(this.#env, networkOfRoom(objectName)),
      userId,
      size: fileBytes,
      uploadedAtMs: nowMs,
      indexes: [],
      charged: NOTHING,
    }
    const record = this.#storage.kv.get<ChargeRecord>(CHARGES_PREFIX + objectName) ?? newRecord

    // If the total does not grow, this chunk is a repeat and has been charged already.
    const indexes = new Set([...record.indexes, ...newIndexes])
    const totalWithChunk = costOfChunks(fileBytes, indexes)
    if (totalWithChunk.bytes <= record.charged.bytes) {
      return { kind: 'already-charged' }
    }

    const chunkCost = minus(totalWithChunk, record.charged)
    const unpaidCostOfFile = minus(uploadCost(fileBytes), record.charged)
    const upload = {
      payer: fromStoredPayer(record),
      cost: chunkCost,
      remaining: unpaidCostOfFile,
      nowMs,
    }
    const result = charge(this.#readTotals(record.network), upload, this.#scales)
    if (result.kind === 'refused') {
      return { kind: 'quota', problem: result.problem }
    }

    const chargedRecord = { ...record, indexes: [...indexes], charged: totalWithChunk }
    return { kind: 'affordable', totals: result.totals, record: chargedRecord }
  }

  #readTotals(network: string): UploadTotals {
    return this.#storage.kv.get<UploadTotals>(TOTALS_PREFIX + network) ?? NO_UPLOADS
  }
}

function matchesSearch({ room, userId }: AttachmentEntry, search: AttachmentSearch): boolean {
  const isInRoom = search.room === undefined || search.room === room
  const isFromUser = search.userId === undefined || search.userId === userId

  return isInRoom && isFromUser
}
