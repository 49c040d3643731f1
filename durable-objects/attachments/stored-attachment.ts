// One attachment at the edge: its encrypted chunks, and the time at which they are deleted.
//
// Every attachment starts with an expiry, so an abandoned upload cleans itself up. Only a document
// that has taken over the duty of deleting it cancels that expiry.

import { costOf } from '../../protocol/attachments/budget.ts'
import { chunkCount } from '../../protocol/attachments/layout.ts'
import { UPLOAD_LIFETIME_MS } from '../../protocol/attachments/limits.ts'
import {
  type AttachmentService,
  attachmentBudgetOf,
  type ChunkUpload,
  type PutResult,
} from '../../protocol/attachments/service.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import type { ServiceEnv } from '../../protocol/core/edge/service-object.ts'
import { deleteEverything, markStored } from '../core/storage-events.ts'

const HEADER = 'header'
/** A deletion that has failed is repeated after this time, until it succeeds. */
const DELETE_RETRY_MS = HOUR_MS

interface Header {
  readonly state: 'uploading' | 'complete' | 'deleting'
  readonly size: number
  readonly uploader: string
  /** Undefined once the attachment belongs to a document. */
  readonly expiresAtMs: number | undefined
}

const chunkKey = (index: number) => `chunk/${index}`

export class StoredAttachment implements AttachmentService {
  readonly #storage: DurableObjectStorage
  readonly #budget: ReturnType<typeof attachmentBudgetOf>
  readonly #name: string
  /** Uploads and deletions wait for the budget, and must not overtake each other meanwhile. */
  readonly #changes = new SerialQueue()

  constructor(ctx: DurableObjectState, env: ServiceEnv, name: string) {
    this.#storage = ctx.storage
    this.#budget = attachmentBudgetOf(env)
    this.#name = name
  }

  put(upload: ChunkUpload): Promise<PutResult> {
    return this.#changes.run(() => this.#put(upload))
  }

  read(index: number): Uint8Array | undefined {
    return isReadable(this.#header) ? this.#storage.kv.get(chunkKey(index)) : undefined
  }

  keep(): boolean {
    const header = this.#header
    if (header === undefined || !isReadable(header)) {
      return false
    }

    if (header.expiresAtMs !== undefined) {
      this.#save({ ...header, expiresAtMs: undefined })
    }
    return true
  }

  delete(uploader?: string): Promise<boolean> {
    return this.#changes.run(async () => {
      const header = this.#header
      if (header === undefined) {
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
    return this.#storage.kv.get(HEADER)
  }

  async #put({ index, sealed, size, ttlMs, uploader, payer }: ChunkUpload): Promise<PutResult> {
    const { kv } = this.#storage
    const isStart = index === chunkCount(size) - 1

    let header = this.#header
    if (header === undefined && isStart) {
      const problem = await this.#budget.reserve(this.#name, payer, costOf(size))
      if (problem !== undefined) {
        return { kind: 'quota', problem }
      }

      header = { state: 'uploading', size, uploader, expiresAtMs: Date.now() + UPLOAD_LIFETIME_MS }
      this.#save(header)
    }

    if (header?.uploader !== uploader || header.size !== size || header.state === 'deleting') {
      return { kind: 'unexpected' }
    }
    if (this.#has(index)) {
      return { kind: 'stored' }
    }
    if (!isStart && !this.#has(index + 1)) {
      return { kind: 'unexpected' }
    }

    kv.put(chunkKey(index), sealed)
    if (index === 0) {
      this.#save({ ...header, state: 'complete', expiresAtMs: Date.now() + ttlMs })
    }
    return { kind: 'stored' }
  }

  #has(index: number): boolean {
    return this.#storage.kv.get(chunkKey(index)) !== undefined
  }

  #save(header: Header): void {
    const { expiresAtMs } = header
    this.#storage.kv.put(HEADER, header)
    markStored(this.#storage)

    // The alarm is committed together with the header, so there is nothing to wait for.
    if (expiresAtMs === undefined) {
      void this.#storage.deleteAlarm()
    } else {
      void this.#storage.setAlarm(expiresAtMs)
    }
  }

  /** The header goes last, so that the budget is credited even if its service is down for now. */
  async #erase(header: Header): Promise<void> {
    this.#save({ ...header, state: 'deleting', expiresAtMs: Date.now() + DELETE_RETRY_MS })
    await this.#budget.release(this.#name)
    await deleteEverything(this.#storage)
  }
}

function isReadable(header: Header | undefined): boolean {
  return header?.state === 'complete' && Date.now() < (header.expiresAtMs ?? Infinity)
}
