// Lists the attachments (uploaded files) that belong to a document, so that document-log.ts can
// delete them together with it. Each file is stored in an object of its own, so that a large file
// never delays an edit. An upload expires unless a document adopts it, and detaching it from
// the document makes it expire again.

import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { getAttachment } from '../../../protocol/features/attachments/service.ts'
import { UNDELETE_PERIOD_MS } from '../../../protocol/features/documents/limits.ts'

const PREFIX = 'attachment/'
/**
 * An attachment that leaves the list is remembered under this prefix, for as long as the document
 * lives. Once it is erased, it would otherwise look like a file that has yet to be uploaded.
 */
const FORMER_PREFIX = 'former-attachment/'
/**
 * The value of a listed attachment that belongs to a post. Any other has its uploader's peer id, or
 * `true` once it has been restored.
 */
const CLAIMED = 'post'
/** The attachments of posts that are gone, until the alarm has detached them. */
const RELEASED_PREFIX = 'released-attachment/'
/** Attachments that one alarm deletes, which keeps it within the Free plan's 50 subrequests. */
const DELETE_BATCH = 40

export class AttachmentList {
  readonly #ctx: DurableObjectState
  readonly #env: ServiceEnv
  /**
   * Runs adoptions and detachments one at a time. If they overlapped, an attachment could end up
   * with no expiry and missing from the list, so that nothing would ever delete it.
   */
  readonly #changes = new SerialQueue()

  constructor(ctx: DurableObjectState, env: ServiceEnv) {
    this.#ctx = ctx
    this.#env = env
  }

  get isEmpty(): boolean {
    return this.#firstIds(1).length === 0
  }

  /** True if the attachment is listed, or has been detached or deleted. */
  knows(id: string): boolean {
    const { kv } = this.#ctx.storage
    return kv.get(PREFIX + id) !== undefined || kv.get(FORMER_PREFIX + id) !== undefined
  }

  /**
   * Makes an upload live as long as the document. Resolves to false if it has already expired. We
   * list it before we cancel its expiry, so that a crash in between cannot leave a file that
   * nothing will delete.
   *
   * An upload pays for one adoption. Repeating its last request after a detachment restores the
   * file, so we then call `chargeRestore`.
   */
  adopt(id: string, chargeRestore: () => void, uploader?: string): Promise<boolean> {
    return this.#changes.run(async () => {
      const { kv } = this.#ctx.storage
      if (kv.get(PREFIX + id) === undefined) {
        const isRestore = this.knows(id)
        if (isRestore) {
          chargeRestore()
        }

        kv.put(PREFIX + id, isRestore ? true : (uploader ?? true))
      }

      const stillExists = await this.#attachment(id).cancelExpiry()
      if (!stillExists) {
        kv.delete(PREFIX + id)
      }

      return stillExists
    })
  }

  /**
   * Unlists an attachment and lets it expire. It can be adopted again for as long as a deleted
   * document can be restored. Resolves to false, and does nothing, if it belongs to a post.
   */
  detach(id: string): Promise<boolean> {
    return this.#changes.run(async () => {
      const { kv } = this.#ctx.storage
      if (kv.get(PREFIX + id) === CLAIMED && kv.get(RELEASED_PREFIX + id) === undefined) {
        return false
      }

      await this.#attachment(id).hideAndExpire(UNDELETE_PERIOD_MS)
      this.#unlist(id)
      kv.delete(RELEASED_PREFIX + id)
      return true
    })
  }

  /** Only a post of its uploader can own a file, so nobody else can pin it or take it along. */
  mayClaim(id: string, peerId: string): boolean {
    return this.#ctx.storage.kv.get(PREFIX + id) === peerId
  }

  claim(ids: readonly string[]): void {
    for (const id of ids) {
      this.#ctx.storage.kv.put(PREFIX + id, CLAIMED)
    }
  }

  release(ids: readonly string[]): void {
    for (const id of ids) {
      this.#ctx.storage.kv.put(RELEASED_PREFIX + id, true)
    }
  }

  /** The next files that the alarm should detach. */
  get releasedIds(): string[] {
    return this.#firstIds(DELETE_BATCH, RELEASED_PREFIX)
  }

  async delete(id: string): Promise<void> {
    await this.#attachment(id).delete()
    this.#unlist(id)
  }

  /** Records that an attachment is not going to be uploaded, or not again. */
  remember(id: string): void {
    const { kv } = this.#ctx.storage
    if (kv.get(FORMER_PREFIX + id) === undefined) {
      kv.put(FORMER_PREFIX + id, true)
    }
  }

  /** Deletes some of the attachments. Call it again until the list is empty. */
  async deleteBatch(): Promise<void> {
    for (const id of this.#firstIds(DELETE_BATCH)) {
      await this.#attachment(id).delete()
      this.#ctx.storage.kv.delete(PREFIX + id)
    }
  }

  #unlist(id: string): void {
    const wasListed = this.#ctx.storage.kv.delete(PREFIX + id)
    if (wasListed) {
      this.remember(id)
    }
  }

  #firstIds(limit: number, prefix = PREFIX): string[] {
    const entries = this.#ctx.storage.kv.list({ prefix, limit })
    return Array.from(entries, ([key]) => key.slice(prefix.length))
  }

  #attachment(id: string) {
    return getAttachment(this.#env, this.#ctx.id.name ?? '', id)
  }
}
