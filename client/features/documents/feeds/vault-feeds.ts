// What all feeds of one open vault share: its connection, and the sending of its outbox. Posts are
// sent one at a time, oldest first, so they keep their order.

import { backoffMs, QUOTA_RETRY_MS } from '../../../../protocol/core/base/backoff.ts'
import {
  type ErrorCode,
  hasErrorCode,
  WaypostError,
} from '../../../../protocol/core/base/errors.ts'
import { tryDecode } from '../../../../protocol/core/base/formats/codec.ts'
import { orAborted, SerialQueue, sleep } from '../../../../protocol/core/base/promises.ts'
import {
  type Draft,
  describePost,
  FEED_NEWS,
  type FeedNews,
  NEWEST,
  postId,
} from '../../../../protocol/features/documents/feeds/posts.ts'
import { problemError, SyncFailure } from '../../../../protocol/features/documents/problems.ts'
import { documentIdInKey, extendCore, oncePer } from '../../../host/index.ts'
import type { Attachment } from '../../attachments/index.ts'
import type { OpenVaults } from '../vault/open-vaults.ts'
import { holdOutbox, type Outbox, type OutboxView, type Pending } from '../vault/outbox.ts'
import { FOLDERS } from '../vault/storage-keys.ts'
import type { Vault } from '../vault/vault.ts'
import { FeedRequests, refusalError } from './requests.ts'

const RETRY_MS = { first: 100, max: 10_000 } as const

/**
 * A file may never fit the allowance, so we give its post up rather than hold up all later ones.
 */
const FINAL_FILE_ERRORS: readonly ErrorCode[] = ['quota', 'too-large', 'read-only', 'damaged']

export interface FeedView extends OutboxView {
  onNews(news: FeedNews): void
}

const feedsByVault = new WeakMap<Vault, VaultFeeds>()

export function getVaultFeeds(vault: Vault): VaultFeeds {
  const feeds = feedsByVault.get(vault) ?? new VaultFeeds(vault)
  feedsByVault.set(vault, feeds)

  return feeds
}

/** From now on, has the client count pending posts, and send those of closed vaults. */
export const trackPosts = oncePer((vaults: OpenVaults) => {
  const { host } = vaults
  const listOpen = () => [...vaults.vaults].flatMap((vault) => feedsByVault.get(vault) ?? [])

  extendCore(host, {
    countPosts: () => {
      const outboxes = [...new Set(listOpen().map(({ outbox }) => outbox))]
      return outboxes.reduce((sum, { intake, pending }) => sum + intake.size + pending.size, 0)
    },
  })

  const findStranded = async () => {
    // We ask who is sending only afterwards, because the user may post while we list.
    const stored = await host.storage.list(FOLDERS.posts)
    const sending = listOpen().filter(({ isSending }) => isSending)
    const isSent = (key: string) => sending.some(({ outbox }) => outbox.pending.has(key))

    return stored.filter(([key]) => !isSent(key)).map(([key]) => documentIdInKey(key))
  }

  vaults.posts = { findStranded, send: (vault) => getVaultFeeds(vault).flush() }

  return findStranded()
    .then(({ length }) => length > 0 && vaults.syncInBackground({ hasUnsentWork: true }))
    .catch(host.report.failure('sending posts'))
})

export class VaultFeeds {
  readonly vault: Vault
  readonly outbox: Outbox
  /** Why the oldest pending post is held up, unless that is an outage. */
  error: WaypostError | undefined
  /** Called if the vault closes with pending posts. */
  onStranded = (): void => {}

  readonly #views = new Set<FeedView>()
  readonly #runs = new SerialQueue()
  #requests: FeedRequests | undefined

  constructor(vault: Vault) {
    const { outbox, release } = holdOutbox(vault.host, vault.id)
    this.vault = vault
    this.outbox = outbox

    vault.signal.addEventListener('abort', () => {
      release()
      if (outbox.pending.size > 0) {
        this.onStranded()
      }
    })

    vault.events.add('frame', ({ kind, payload }) => {
      // The edge sends this when our rights may have changed.
      if (kind === 'self' && this.#requests !== undefined) {
        this.#requests = undefined
        vault.events.emit('status')
      }

      const news = kind === 'feedNews' ? tryDecode(FEED_NEWS, payload) : undefined
      for (const view of [...this.#views].filter(({ name }) => name === news?.feed)) {
        view.onNews(news as FeedNews)
      }
    })
  }

  addView(view: FeedView): void {
    this.#views.add(view)
    this.outbox.views.add(view)
  }

  removeView(view: FeedView): void {
    this.#views.delete(view)
    this.outbox.views.delete(view)
  }

  // ---- the connection ---------------------------------------------------------------------------

  /** Undefined while we are cut off. It is another object whenever news may have been missed. */
  get requests(): FeedRequests | undefined {
    const { status, connection, members } = this.vault

    if (!status.isSynced || !connection?.isOpen || members.keys === undefined) {
      this.#requests = undefined
    } else if (
      this.#requests?.connection !== connection ||
      this.#requests.epochs !== members.epochs
    ) {
      this.#requests = new FeedRequests(connection, members)
    }

    return this.#requests
  }

  /** Repeats the work through outages and changes of the keys. */
  async keepTrying<Result>(signal: AbortSignal, work: (requests: FeedRequests) => Promise<Result>) {
    for (let attempt = 0; ; attempt++) {
      await this.vault.until('the feed', () => this.requests, { timeoutMs: Infinity, signal })

      try {
        const { requests } = this
        if (requests !== undefined) {
          return await work(requests)
        }
      } catch (error) {
        if (!(error instanceof SyncFailure)) {
          throw error
        }
      }

      await sleep(backoffMs(attempt, RETRY_MS.first, RETRY_MS.max, Math.random), signal)
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  /** Resolves once the edge has stored the post. The signal ends only the wait. */
  async add(draft: Draft, signal: AbortSignal): Promise<{ id: string; number: number }> {
    const pending = this.outbox.add(draft, (unstored) => this.#detachFilesOf(unstored))
    const caller = Promise.withResolvers<number>()
    pending.caller = caller
    this.send()

    try {
      return { id: postId(pending.post), number: await orAborted(caller.promise, signal) }
    } finally {
      pending.caller = undefined
    }
  }

  /** Sends all stored posts, and keeps trying for as long as the vault is open. */
  send(): void {
    const { signal, host } = this.vault
    const isOpen = () => !signal.aborted && !host.signal.aborted

    const run = async () => {
      while (isOpen()) {
        try {
          return await this.#sendAll()
        } catch (error) {
          this.#setError(isOpen() ? (error as WaypostError) : undefined)
          const pauseMs = hasErrorCode(error, 'quota') ? QUOTA_RETRY_MS : RETRY_MS.max
          await sleep(pauseMs, signal).catch(() => {}) // The vault has closed.
        }
      }
    }

    const isAnotherWaiting = this.#runs.size > 1
    if (!isAnotherWaiting) {
      void this.#runs.run(run)
    }
  }

  get isSending(): boolean {
    return this.#runs.size > 0
  }

  /** Resolves once all stored posts have been sent or given up. */
  flush(): Promise<void> {
    return this.#runs.run(() => this.#sendAll())
  }

  async #sendAll(): Promise<void> {
    const { outbox } = this
    const { signal } = this.vault

    // After an outage, another tab may have older posts than ours.
    await outbox.load()
    if (outbox.pending.size > 0 && this.requests === undefined) {
      await this.keepTrying(signal, () => outbox.load())
    }

    for (const pending of outbox.queue) {
      try {
        const number = await this.keepTrying(signal, (requests) => this.#send(requests, pending))
        await outbox.confirm(pending, number)
      } catch (error) {
        if (!hasErrorCode(error, 'read-only') && !hasErrorCode(error, 'rejected')) {
          throw error
        }

        await outbox.refuse(pending, error)
        this.#detachFilesOf(pending)
      }

      this.#setError(undefined)
    }
  }

  async #send(requests: FeedRequests, pending: Pending): Promise<number> {
    const { vault, outbox } = this

    if (vault.local.isFrozen) {
      throw problemError('discarded')
    }

    // Whoever sees the post must be able to download its files.
    if (pending.draft.fileIds.length > 0) {
      await this.#uploadFiles(requests, pending.draft)
    }

    let draft = await outbox.readDraft(pending)
    while (draft !== undefined) {
      const outcome = await requests.post(draft)
      if (outcome.kind === 'stored') {
        return outcome.number
      }

      await outbox.moveAnchor(pending, draft.anchor, outcome.count)
      draft = await outbox.readDraft(pending)
    }

    // Another tab has dealt with the post. Only the feed can tell us how.
    const number = await requests.find(pending.draft)
    if (number === undefined) {
      throw refusalError('given-up')
    }

    return number
  }

  async #uploadFiles(requests: FeedRequests, { feed, fileIds }: Draft): Promise<void> {
    const cause = await (await this.vault.loadFiles()).uploadOnly(fileIds)
    if (cause === undefined) {
      return
    }

    if (FINAL_FILE_ERRORS.includes(cause.code)) {
      throw new WaypostError('rejected', cause.message, { cause: cause.cause })
    }

    // A token that allows only reading does not show in our role.
    const { canPost } = await requests.read({ feed, before: NEWEST, limit: 0 })
    throw canPost ? cause : refusalError('read-only')
  }

  #detachFilesOf({ post }: Pending): void {
    this.detach(describePost<Attachment>(post)?.attachments ?? [])
  }

  /** Deletes the files of a post that will not be stored. A reader can delete only its own copy. */
  detach(attachments: readonly Attachment[]): void {
    const { loadFiles, host } = this.vault

    const detach = async (attachment: Attachment) => {
      const files = await loadFiles()

      try {
        await files.detach(attachment)
      } finally {
        await this.outbox.dropFiles([attachment.id])
        await files.refresh()
      }
    }

    for (const attachment of attachments) {
      detach(attachment).catch(host.report.failure("deleting a post's files"))
    }
  }

  #setError(error: WaypostError | undefined): void {
    if (error?.message !== this.error?.message) {
      this.error = error
      for (const view of this.#views) {
        void view.onOutboxChange()
      }
    }
  }
}
