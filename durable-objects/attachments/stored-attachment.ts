// The service that stores one attachment, which is a file that a client has uploaded in encrypted
// chunks. A header records the file's state and when it expires, and an alarm deletes it then. Each
// chunk is charged to the budget in attachment-budget.ts before it is stored.
//
// Every attachment starts with an expiry, so an abandoned upload cleans itself up. When the file is
// added to a shared document, that document calls `cancelExpiry`, and becomes
// responsible for deleting the file.

import { chunkCount } from '../../protocol/attachments/layout.ts'
import { UPLOAD_LIFETIME_MS } from '../../protocol/attachments/limits.ts'
import {
  type AttachmentBudgetService,
  type AttachmentService,
  type ChargeResult,
  type ChunkUpload,
  type FileCharge,
  getAttachmentBudget,
  type PutResult,
} from '../../protocol/attachments/service.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import type { Remote, ServiceEnv } from '../../protocol/core/edge/service-object.ts'
import { deleteEverything, markStored } from '../core/storage-events.ts'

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
  readonly #budget: Remote<AttachmentBudgetService>
  readonly #name: string
  /**
   * Runs uploads and deletions one at a time. Each of them awaits the budget service, and another
   * could otherwise start in the meantime.
   */
  readonly #changes = new SerialQueue()

  constructor(ctx: DurableObjectState, env: ServiceEnv, name: string) {
    this.#storage = ctx.storage
    this.#budget = getAttachmentBudget(env)
    this.#name = name
  }

  put(upload: ChunkUpload): Promise<PutResult> {
    return this.#changes.run(() => this.#put(upload))
  }

  checkBudget(file: FileCharge): Promise<ChargeResult> {
    return this.#budget.checkFile(this.#name, file)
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
        // A crash can leave a charge for a first chunk that was never stored.
        await this.#budget.release(this.#name)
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
    const { index, sealed, fileBytes: size, ttlMs, uploader, userId, payer } = upload
    const storedHeader = this.#header
    const expiresAtMs = Date.now() + UPLOAD_LIFETIME_MS
    const header: Header = storedHeader ?? { state: 'uploading', size, uploader, expiresAtMs }

    const isSameUpload = header.uploader === uploader && header.size === size
    if (!isSameUpload || header.state === 'deleting') {
      return { kind: 'upload-lost' }
    }

    if (this.#hasChunk(index)) {
      return { kind: 'stored' }
    }

    // Chunks must arrive in order, from the last to the first.
    const isFirstToArrive = index === chunkCount(size) - 1
    if (!isFirstToArrive && !this.#hasChunk(index + 1)) {
      return { kind: 'upload-lost' }
    }

    const chunk = { index, fileBytes: size, userId, payer }
    const charge = await this.#budget.chargeChunk(this.#name, chunk)
    if (charge.kind === 'quota') {
      return { kind: 'quota', problem: charge.problem }
    }

    this.#storage.kv.put(chunkKey(index), sealed)

    // Chunk 0 completes the file, whose lifetime begins now.
    if (index === 0) {
      this.#save({ ...header, state: 'complete', expiresAtMs: Date.now() + ttlMs })
    } else if (storedHeader === undefined) {
      this.#save(header)
    }

    return { kind: 'stored' }
  }

  #hasChunk(index: number): boolean {
    return this.#storage.kv.get(chunkKey(index)) !== undefined
  }

  /** Stores the header, and sets the alarm to its expiry. */
  #save(header: Header): void {
    const { expiresAtMs } = header
    this.#storage.kv.put(HEADER_KEY, header)
    markStored(this.#storage)

    // The alarm is committed together with the header, so there is nothing to wait for.
    if (expiresAtMs === undefined) {
      void this.#storage.deleteAlarm()
    } else {
      void this.#storage.setAlarm(expiresAtMs)
    }
  }

  /**
   * Deletes the file and credits its bytes to the budget. The header is first saved as `deleting`
   * with a new alarm, so that the alarm tries again if the budget service is unreachable.
   */
  async #erase(header: Header): Promise<void> {
    this.#save({ ...header, state: 'deleting', expiresAtMs: Date.now() + DELETE_RETRY_MS })
    await this.#budget.release(this.#name)
    await deleteEverything(this.#storage)
  }
}

function hasExpired({ expiresAtMs = Infinity }: Header): boolean {
  return Date.now() >= expiresAtMs
}
