// The service that stores one attachment. A header records the file's state and when it expires,
// and an alarm deletes it then. Each chunk is paid for before it is stored.
//
// Every attachment starts with an expiry, so an abandoned upload cleans itself up. When the file is
// added to a shared document, that document calls `cancelExpiry`, and becomes responsible for
// deleting the file.

import { networkOfRoom } from '../../../protocol/core/base/names.ts'
import { SerialQueue, sharePending } from '../../../protocol/core/base/promises.ts'
import { HOUR_MS } from '../../../protocol/core/base/units.ts'
import { plus } from '../../../protocol/core/edge/allowance/account.ts'
import type { Payer } from '../../../protocol/core/edge/allowance/payer.ts'
import type { Payments } from '../../../protocol/core/edge/allowance/payments.ts'
import type { Remote, ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import {
  chunkCost,
  NEW_FILE_COST,
  uploadCost,
} from '../../../protocol/features/attachments/cost.ts'
import { chunkIndexes, UPLOAD_LIFETIME_MS } from '../../../protocol/features/attachments/limits.ts'
import {
  type AttachmentIndexService,
  type AttachmentService,
  type ChunkUpload,
  getAttachmentIndex,
  indexPartOf,
  type PutResult,
} from '../../../protocol/features/attachments/service.ts'
import { logFailure } from '../../core/log-failure.ts'
import { createPayments } from '../../core/payments.ts'
import { deleteEverything, markStored } from '../../core/storage-events.ts'

const HEADER_KEY = 'header'
/** A deletion that has failed is repeated after this time, until it succeeds. */
const DELETE_RETRY_MS = HOUR_MS

interface Header {
  /**
   * A `detached` attachment was removed from its document, and can be restored until it expires.
   */
  readonly state: 'uploading' | 'complete' | 'detached' | 'deleting'
  readonly size: number
  readonly uploader: string
  /** Undefined once the attachment belongs to a document. */
  readonly expiresAtMs: number | undefined
}

const chunkKey = (index: number) => `chunk/${index}`

export class StoredAttachment implements AttachmentService {
  readonly #storage: DurableObjectStorage
  readonly #payments: Payments
  readonly #index: Remote<AttachmentIndexService>
  readonly #name: string
  /**
   * Runs the start of an upload and deletions one at a time. Each of them awaits the index, and
   * another could otherwise start in the meantime.
   */
  readonly #changes = new SerialQueue()
  /** The payments that are under way, by chunk, so that a repeat is not charged again. */
  readonly #paying = new Map<number, Promise<unknown>>()
  /**
   * The chunks that we know to be stored, which saves reading them. A count in the header would
   * cost another written row for each chunk.
   */
  readonly #knownChunks = new Set<number>()

  constructor(ctx: DurableObjectState, env: ServiceEnv, name: string) {
    this.#storage = ctx.storage
    this.#payments = createPayments(env)
    this.#index = getAttachmentIndex(env, networkOfRoom(name), indexPartOf(name))
    this.#name = name
  }

  put(upload: ChunkUpload): Promise<PutResult> {
    // The further chunks of an upload await the ledger together, because it may be far away.
    const hasBegun = this.#header?.state === 'uploading'
    return hasBegun ? this.#put(upload) : this.#changes.run(() => this.#put(upload))
  }

  async checkAllowance(payer: Payer, fileBytes: number): Promise<void> {
    if (this.#header === undefined) {
      await this.#payments.payForUpload(payer, uploadCost(fileBytes), undefined)
    }
  }

  read(index: number): Uint8Array | undefined {
    const header = this.#header
    const isReadable = header?.state === 'complete' && !hasExpired(header)
    return isReadable ? this.#storage.kv.get(chunkKey(index)) : undefined
  }

  cancelExpiry(): boolean {
    const header = this.#header
    const isWhole = header?.state === 'complete' || header?.state === 'detached'
    if (!isWhole || hasExpired(header)) {
      return false
    }

    if (header.expiresAtMs !== undefined) {
      this.#save({ ...header, state: 'complete', expiresAtMs: undefined })
    }

    return true
  }

  hideAndExpire(ttlMs: number): void {
    const header = this.#header
    if (header?.state === 'complete' && !hasExpired(header)) {
      this.#save({ ...header, state: 'detached', expiresAtMs: Date.now() + ttlMs })
    }
  }

  delete(uploader?: string): Promise<boolean> {
    return this.#changes.run(async () => {
      const header = this.#header
      if (header === undefined) {
        // A crash can leave an entry for a file whose first chunk was never stored.
        await this.#index.remove(this.#name)
        return true
      }

      if (uploader !== undefined && uploader !== header.uploader) {
        return false
      }

      await this.#erase(header)
      return true
    })
  }

  alarm(): Promise<void> {
    return this.#changes.run(async () => {
      const header = this.#header
      if (header?.expiresAtMs === undefined) {
        return
      }

      if (header.state === 'deleting' || header.expiresAtMs <= Date.now()) {
        await this.#erase(header)
      } else {
        await this.#storage.setAlarm(header.expiresAtMs)
      }
    })
  }

  get #header(): Header | undefined {
    return this.#storage.kv.get(HEADER_KEY)
  }

  async #put(upload: ChunkUpload): Promise<PutResult> {
    const { index, fileBytes: size, userId, payer } = upload
    const earlyResult = this.#findResultWithoutStoring(upload)
    if (earlyResult !== undefined) {
      return earlyResult
    }

    const cost = chunkCost(size, index)
    const isFirstChunk = this.#header === undefined
    if (isFirstChunk) {
      await this.#payments.payForUpload(payer, uploadCost(size), plus(NEW_FILE_COST, cost))
      await this.#index.add(this.#name, { userId, size, uploadedAtMs: Date.now() })
    } else {
      await sharePending(this.#paying, index, () => this.#payments.payForUpload(payer, cost, cost))
    }

    // Meanwhile the upload may have been deleted, or a repeat of this chunk may have been stored.
    if (!isFirstChunk && this.#header === undefined) {
      return { kind: 'upload-lost' }
    }

    const lateResult = this.#findResultWithoutStoring(upload)
    if (lateResult !== undefined) {
      return lateResult
    }

    // If a quota refused only the header, a repeat of this chunk would never complete the file.
    const result = this.#storage.transactionSync(() => this.#store(upload))
    this.#knownChunks.add(index)
    return result
  }

  #store({ index, sealed, fileBytes: size, ttlMs, uploader }: ChunkUpload): PutResult {
    this.#storage.kv.put(chunkKey(index), sealed)

    // Clients send chunk 0 last, so this search usually ends at once.
    const isFileComplete = chunkIndexes(size).every(
      (each) => each === index || this.#hasChunk(each),
    )
    if (isFileComplete) {
      this.#save({ state: 'complete', size, uploader, expiresAtMs: Date.now() + ttlMs })
    } else if (this.#header === undefined) {
      const expiresAtMs = Date.now() + UPLOAD_LIFETIME_MS
      this.#save({ state: 'uploading', size, uploader, expiresAtMs })
    }

    return { kind: 'stored', isFileComplete }
  }

  /**
   * Returns the result for a chunk that is a repeat or does not belong here, and else undefined.
   */
  #findResultWithoutStoring({ index, fileBytes, uploader }: ChunkUpload): PutResult | undefined {
    const header = this.#header
    if (header === undefined) {
      return undefined
    }

    const isSameUpload = header.uploader === uploader && header.size === fileBytes
    if (!isSameUpload || header.state === 'deleting') {
      return { kind: 'upload-lost' }
    }

    const isFileComplete = header.state !== 'uploading'
    return isFileComplete || this.#hasChunk(index) ? { kind: 'stored', isFileComplete } : undefined
  }

  #hasChunk(index: number): boolean {
    if (!this.#knownChunks.has(index) && this.#storage.kv.get(chunkKey(index)) !== undefined) {
      this.#knownChunks.add(index)
    }

    return this.#knownChunks.has(index)
  }

  /** Stores the header, and sets the alarm to its expiry. */
  #save(header: Header): void {
    const { expiresAtMs } = header
    this.#storage.kv.put(HEADER_KEY, header)
    markStored(this.#storage)

    // The alarm is committed together with the header, so there is nothing to wait for.
    const setting =
      expiresAtMs === undefined ? this.#storage.deleteAlarm() : this.#storage.setAlarm(expiresAtMs)
    setting.catch((error) => logFailure("an attachment's alarm could not be set", error))
  }

  /**
   * Deletes the file and its entry in the index. The header is first saved as `deleting` with a new
   * alarm, so that the alarm tries again if the index is unreachable.
   */
  async #erase(header: Header): Promise<void> {
    this.#save({ ...header, state: 'deleting', expiresAtMs: Date.now() + DELETE_RETRY_MS })
    this.#knownChunks.clear()

    await this.#index.remove(this.#name)
    await deleteEverything(this.#storage)
  }
}

function hasExpired({ expiresAtMs = Infinity }: Header): boolean {
  return Date.now() >= expiresAtMs
}
