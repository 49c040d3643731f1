// The pending posts of one vault, on the device and in the feeds that show them. It needs no
// connection: ../feeds/vault-feeds.ts sends them. It is here because any page that learns of the
// user's removal must give them up, even if it has no feeds.
//
// 1. A post is stored on the device with its files, and stays until it is confirmed or refused.
// 2. Any tab may send any stored post at any time. The edge recognises a repeat by its anchor, so
//    tabs need a lock only to move that, or to refuse the post.
// 3. A post that has left the storage is never sent again, because another tab may have refused it.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { decodeCbor, encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { SerialQueue } from '../../../../protocol/core/base/promises.ts'
import type { Draft, OpenedPost } from '../../../../protocol/features/documents/feeds/posts.ts'
import { type FeatureHost, loadCode, oncePer, withLock } from '../../../host/index.ts'
import { reportUncaught } from './local-vault.ts'
import { FOLDERS } from './storage-keys.ts'

/** How an open feed hears from us. */
export interface OutboxView {
  readonly name: string
  /** Resolves once the view shows the current pending posts, and all news so far. */
  onOutboxChange(): Promise<void>
  /** Resolves to true if the application has been told. */
  onRefused(post: OpenedPost, error: WaypostError): Promise<boolean>
}

export interface Pending {
  readonly key: string
  readonly post: OpenedPost
  /** As we first saw it. The storage has its current anchor. */
  readonly draft: Draft
  /** Set once the edge has stored the post. */
  number?: number
  /** Set while a call of `post()` waits. It gets the post's number. */
  caller?: PromiseWithResolvers<number> | undefined
}

const getHeldOutboxes = oncePer(
  (_: FeatureHost) => new Map<string, { outbox: Outbox; holds: number }>(),
)

/**
 * A room's feeds and its document each have a vault, and share one outbox until both release it.
 */
export function holdOutbox(host: FeatureHost, id: string): { outbox: Outbox; release(): void } {
  const held = getHeldOutboxes(host)
  const entry = held.get(id) ?? { outbox: new Outbox(host, id), holds: 0 }
  held.set(id, entry)
  entry.holds += 1

  return { outbox: entry.outbox, release: () => void (--entry.holds === 0 && held.delete(id)) }
}

/** Gives up a vault's pending posts. `view` hears of its own, even if it has not started yet. */
export async function refusePosts(
  host: FeatureHost,
  id: string,
  error: WaypostError,
  view?: OutboxView,
): Promise<void> {
  const { outbox, release } = holdOutbox(host, id)
  if (view !== undefined) {
    outbox.views.add(view)
  }

  await outbox.refuseAll(error).finally(release)
}

export class Outbox {
  readonly views = new Set<OutboxView>()
  /** By their keys in the storage. */
  readonly pending = new Map<string, Pending>()
  /** New posts pass through here, so that none overtakes one whose files are being encrypted. */
  readonly intake = new SerialQueue()

  readonly #host: FeatureHost
  readonly #id: string
  readonly #folder: string
  readonly #storageTurns = new SerialQueue()
  /** A board's thousand feeds share this, or a new post would wait for a read by each. */
  #waitingLoad: Promise<void> | undefined
  #refusing: Promise<void> | undefined

  constructor(host: FeatureHost, id: string) {
    this.#host = host
    this.#id = id
    this.#folder = `${FOLDERS.posts}${id}/`
  }

  /** The oldest comes first. */
  get queue(): Pending[] {
    return [...this.pending.values()].sort((a, b) => this.#orderOf(a) - this.#orderOf(b))
  }

  #orderOf(pending: Pending | undefined): number {
    return pending ? Number.parseInt(pending.key.slice(this.#folder.length), 10) : 0
  }

  #viewsOf(feed: string): OutboxView[] {
    return [...this.views].filter(({ name }) => name === feed)
  }

  // ---- storing ----------------------------------------------------------------------------------

  /** Takes up the posts that other tabs, or earlier visits, have stored. */
  load(): Promise<void> {
    this.#waitingLoad ??= this.#storageTurns.run(async () => {
      this.#waitingLoad = undefined

      for (const [key, bytes] of await this.#host.storage.list(this.#folder)) {
        if (!this.pending.has(key)) {
          this.#remember(key, decodeCbor(bytes)[0] as Draft)
        }
      }
    })

    return this.#waitingLoad
  }

  /** Shows the post at once. If it cannot be stored, it is reported as refused. */
  add(draft: Draft, onFailure: (pending: Pending) => void): Pending {
    // The time orders the posts of different tabs, but the clock may have been set back.
    const order = Math.max(Math.floor(draft.createdAtMs), this.#orderOf(this.queue.at(-1)) + 1)
    const pending = this.#remember(`${this.#folder}${order}/${draft.tag}`, draft)

    void this.#storageTurns.run(() =>
      this.#save(pending.key, draft).catch((error) => {
        void this.#report(pending, error)
        onFailure(pending)
      }),
    )

    return pending
  }

  /** Resolves to undefined if another tab has sent the post, or has given it up. */
  readDraft({ key }: Pending): Promise<Draft | undefined> {
    return this.#storageTurns.run(() => this.#read(key))
  }

  /** All tabs must agree on the next anchor, so this does nothing if another has moved it first. */
  moveAnchor({ key }: Pending, from: number, to: number): Promise<void> {
    return withLock(this.#host.storage, this.#folder, async () => {
      const stored = await this.#read(key)
      if (stored?.anchor === from) {
        await this.#save(key, { ...stored, anchor: to })
      }
    })
  }

  async #read(key: string): Promise<Draft | undefined> {
    const bytes = await this.#host.storage.get(key)
    return bytes && (decodeCbor(bytes)[0] as Draft)
  }

  #save(key: string, draft: Draft | undefined): Promise<void> {
    return this.#host.storage.commit(new Map([[key, draft && encodeCbor([draft], 'post')]]))
  }

  #remember(key: string, draft: Draft): Pending {
    const { id, userId = '' } = this.#host.waypost
    const times = { postedAtMs: draft.createdAtMs, editedAtMs: 0 }
    const pending = { key, draft, post: { ...draft, ...times, author: { id, userId }, number: 0 } }

    this.pending.set(key, pending)
    void this.#notify(draft.feed)
    return pending
  }

  #notify(feed: string): Promise<unknown> {
    return Promise.all(this.#viewsOf(feed).map((view) => view.onOutboxChange()))
  }

  // ---- the end of a post ------------------------------------------------------------------------

  async confirm(pending: Pending, number: number): Promise<void> {
    await this.#storageTurns.run(() => this.#save(pending.key, undefined))

    this.pending.delete(pending.key)
    pending.number = number
    void this.#notify(pending.draft.feed).then(() => pending.caller?.resolve(number))
  }

  /** The post is deleted first, so that one which is reported as refused is never published. */
  async refuse(pending: Pending, error: WaypostError): Promise<void> {
    await this.#erase(pending)
    await this.#report(pending, error)
  }

  /** Call this when the user has lost access. Calls that overlap share one run. */
  refuseAll(error: WaypostError): Promise<void> {
    const refuseEach = async () => {
      await this.intake.settled()
      await this.load()
      const fileIds = this.queue.flatMap(({ draft }) => draft.fileIds)

      // If another tab has dealt with a post, it may well have been stored, so we do not report it.
      for (const pending of this.queue) {
        const wasStored = await this.#erase(pending)
        await (wasStored ? this.#report(pending, error) : this.#reject(pending, error))
      }

      await this.dropFiles(fileIds)
    }

    this.#refusing ??= refuseEach().finally(() => {
      this.#refusing = undefined
    })
    return this.#refusing
  }

  /** Without the lock, a tab that is moving the anchor could store the post again. */
  #erase({ key }: Pending): Promise<boolean> {
    const erase = async () => {
      const wasStored = (await this.#read(key)) !== undefined
      await this.#save(key, undefined)

      return wasStored
    }

    return this.#storageTurns.run(() => withLock(this.#host.storage, this.#folder, erase))
  }

  /** Deletes files that still wait on this device, without telling the edge. */
  async dropFiles(ids: readonly string[]): Promise<void> {
    if (ids.length > 0) {
      const { dropQueuedFiles } = await loadCode(() => import('./queued-files.ts'))
      await dropQueuedFiles(this.#host, this.#id, ids)
    }
  }

  #reject({ key, caller, draft }: Pending, error: WaypostError): void {
    this.pending.delete(key)
    void this.#notify(draft.feed).then(() => caller?.reject(error))
  }

  /**
   * Tells the call of `post()` and the post's feeds. If nobody listens, it is an uncaught error.
   */
  async #report(pending: Pending, error: WaypostError): Promise<void> {
    const { key, caller, draft, post } = pending
    if (!this.pending.has(key)) {
      return
    }

    this.#reject(pending, error)
    const told = await Promise.all(
      this.#viewsOf(draft.feed).map((view) => view.onRefused(post, error)),
    )

    if (caller === undefined && !told.includes(true)) {
      const problem = `a pending post in the feed '${draft.feed}' was refused: ${error.message}`
      reportUncaught(new WaypostError(error.code, problem, { cause: error, hint: error.hint }))
    }
  }
}
