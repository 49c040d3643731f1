// What all feeds of one open document share: its connection, and the outbox of pending posts.
//
// 1. A post is stored on the device with its files, and stays until the edge has answered.
// 2. Posts are sent one at a time, oldest first, so they keep their order.
// 3. Any tab may send any stored post at any time. The edge recognises a repeat by its anchor, so
//    tabs need a lock only to move that.

import { backoffMs, QUOTA_RETRY_MS } from '../../../../protocol/core/base/backoff.ts'
import {
  type ErrorCode,
  hasErrorCode,
  WaypostError,
} from '../../../../protocol/core/base/errors.ts'
import { decodeCbor, encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { tryDecode } from '../../../../protocol/core/base/formats/codec.ts'
import { orAborted, SerialQueue, sleep } from '../../../../protocol/core/base/promises.ts'
import {
  ANCHOR_REACH,
  describePost,
  FEED_NEWS,
  type FeedNews,
  type OpenedPost,
  postId,
} from '../../../../protocol/features/documents/feeds/posts.ts'
import { problemError, SyncFailure } from '../../../../protocol/features/documents/problems.ts'
import { documentIdInKey, extendCore, oncePer, withLock } from '../../../host/index.ts'
import type { Attachment } from '../../attachments/index.ts'
import { reportUncaught } from '../local-vault.ts'
import type { OpenVaults } from '../open-vaults.ts'
import { FOLDERS } from '../storage/keys.ts'
import type { Vault } from '../vault.ts'
import { type Draft, FeedRequests } from './requests.ts'

const RETRY_MS = { first: 100, max: 10_000 } as const

/** A file may never fit the allowance, so we give its post up rather than hold up all later ones. */
const FINAL_FILE_ERRORS: readonly ErrorCode[] = ['quota', 'too-large', 'read-only', 'damaged']

/** How an open feed hears from us. */
export interface FeedView {
  readonly name: string
  onNews(news: FeedNews): void
  /** Resolves once the view shows the current pending posts, and all news so far. */
  onOutboxChange(): Promise<void>
  /** Resolves to true if the application has been told. */
  onRefused(post: OpenedPost, error: WaypostError): Promise<boolean>
}

interface Pending {
  readonly key: string
  readonly post: OpenedPost
  draft: Draft
  /** Set while a call of `post()` waits. It gets the post's number. */
  caller?: PromiseWithResolvers<number> | undefined
}

const feedsByVault = new WeakMap<Vault, DocumentFeeds>()

export function getDocumentFeeds(vault: Vault): DocumentFeeds {
  const feeds = feedsByVault.get(vault) ?? new DocumentFeeds(vault)
  feedsByVault.set(vault, feeds)

  return feeds
}

/** From now on, has the client count pending posts, and send those of closed documents. */
export const trackPosts = oncePer((vaults: OpenVaults) => {
  const { storage, report } = vaults.host
  const listOpen = () => [...vaults.vaults].flatMap((vault) => feedsByVault.get(vault) ?? [])

  extendCore(vaults.host, {
    countPosts: () =>
      listOpen().reduce((sum, each) => sum + each.intake.size + each.pending.size, 0),
  })

  const findStranded = async () => {
    const sending = listOpen()
    const stored = await storage.list(FOLDERS.posts)
    const isSent = (key: string) => sending.some((each) => each.pending.has(key))

    return stored.filter(([key]) => !isSent(key)).map(([key]) => documentIdInKey(key))
  }

  vaults.posts = { findStranded, send: (vault) => getDocumentFeeds(vault).flush() }

  return findStranded()
    .then(({ length }) => length > 0 && vaults.syncInBackground({ hasUnsentWork: true }))
    .catch(report.failure('sending posts'))
})

export class DocumentFeeds {
  readonly vault: Vault
  readonly views = new Set<FeedView>()
  /** By their keys in the storage. */
  readonly pending = new Map<string, Pending>()
  /** New posts pass through here, so that none overtakes one whose files are being encrypted. */
  readonly intake = new SerialQueue()
  /** Why the oldest pending post is held up, unless that is an outage. */
  error: WaypostError | undefined
  /** Called if the document closes with pending posts. */
  onStranded = (): void => {}

  readonly #folder: string
  readonly #storageTurns = new SerialQueue()
  readonly #runs = new SerialQueue()
  /** A board's thousand feeds share this, or a new post would wait for a read by each. */
  #waitingLoad: Promise<void> | undefined
  #requests: FeedRequests | undefined

  constructor(vault: Vault) {
    this.vault = vault
    this.#folder = `${FOLDERS.posts}${vault.id}/`

    vault.signal.addEventListener('abort', () => this.pending.size > 0 && this.onStranded())
    vault.events.add('frame', ({ kind, payload }) => {
      // The edge sends this when it admits us again after a denial, and when our rights change.
      if (kind === 'self' && this.#requests !== undefined) {
        this.#requests = undefined
        vault.events.emit('status')
      }

      const news = kind === 'feedNews' ? tryDecode(FEED_NEWS, payload) : undefined
      for (const view of this.#viewsOf(news?.feed)) {
        view.onNews(news as FeedNews)
      }
    })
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

  // ---- the outbox -------------------------------------------------------------------------------

  /** The oldest comes first. */
  get queue(): Pending[] {
    return [...this.pending.values()].sort((a, b) => this.#orderOf(a) - this.#orderOf(b))
  }

  #orderOf(pending: Pending | undefined): number {
    return pending ? Number.parseInt(pending.key.slice(this.#folder.length), 10) : 0
  }

  /** Takes up the posts that other tabs, or earlier visits, have stored. */
  load(): Promise<void> {
    this.#waitingLoad ??= this.#storageTurns.run(async () => {
      this.#waitingLoad = undefined

      for (const [key, bytes] of await this.vault.host.storage.list(this.#folder)) {
        if (!this.pending.has(key)) {
          this.#remember(key, decodeCbor(bytes)[0] as Draft)
        }
      }
    })

    return this.#waitingLoad
  }

  /** Resolves once the edge has stored the post. The signal ends only the wait. */
  async add(draft: Draft, signal: AbortSignal): Promise<{ id: string; number: number }> {
    // The time orders the posts of different tabs, but the clock may have been set back.
    const order = Math.max(Math.floor(draft.createdAtMs), this.#orderOf(this.queue.at(-1)) + 1)
    const pending = this.#remember(`${this.#folder}${order}/${draft.tag}`, draft)
    const caller = Promise.withResolvers<number>()
    pending.caller = caller

    void this.#storageTurns.run(() =>
      this.#save(pending.key, draft).catch((error) => this.#giveUp(pending, error)),
    )
    this.send()

    try {
      return { id: postId(pending.post), number: await orAborted(caller.promise, signal) }
    } finally {
      pending.caller = undefined
    }
  }

  /** Sends all stored posts, and keeps trying for as long as the document is open. */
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
          await sleep(pauseMs, signal).catch(() => {}) // The document has closed.
        }
      }
    }

    const isAnotherWaiting = this.#runs.size > 1
    if (!isAnotherWaiting) {
      void this.#runs.run(run)
    }
  }

  /** Resolves once all stored posts have been sent or given up. */
  flush(): Promise<void> {
    return this.#runs.run(() => this.#sendAll())
  }

  async #sendAll(): Promise<void> {
    const { signal } = this.vault

    // After an outage, another tab may have older posts than ours.
    await this.load()
    if (this.pending.size > 0 && this.requests === undefined) {
      await this.keepTrying(signal, () => this.load())
    }

    // Some of these may still be on their way to the storage.
    const stored = this.queue
    await this.#storageTurns.run(() => {})

    for (const pending of stored.filter(({ key }) => this.pending.has(key))) {
      try {
        const number = await this.keepTrying(signal, (requests) => this.#send(requests, pending))
        await this.#storageTurns.run(() => this.#save(pending.key, undefined))
        await this.#forget(pending)
        pending.caller?.resolve(number)
      } catch (error) {
        if (!hasErrorCode(error, 'read-only') && !hasErrorCode(error, 'rejected')) {
          throw error
        }

        await this.#storageTurns.run(() => this.#save(pending.key, undefined))
        this.#giveUp(pending, error)
      }

      this.#setError(undefined)
    }
  }

  async #send(requests: FeedRequests, pending: Pending): Promise<number> {
    const { vault } = this
    const { storage } = vault.host

    if (vault.local.isFrozen) {
      throw problemError('discarded')
    }

    // Whoever sees the post must be able to download its files.
    if (pending.draft.fileIds.length > 0) {
      const cause = await (await vault.loadFiles()).uploadOnly(pending.draft.fileIds)
      if (cause !== undefined) {
        const isFinal = FINAL_FILE_ERRORS.includes(cause.code)
        throw isFinal ? new WaypostError('rejected', cause.message, { cause: cause.cause }) : cause
      }
    }

    for (;;) {
      const outcome = await requests.post(pending.draft)
      if (outcome.kind === 'stored') {
        return outcome.number
      }

      // All tabs must agree on the next anchor. If the post has left the storage, another tab has
      // sent it under an anchor that we do not know, so we search onwards for it.
      pending.draft = await withLock(storage, this.#folder, async () => {
        const { key, draft } = pending
        const bytes = await storage.get(key)
        if (bytes === undefined) {
          return { ...draft, anchor: Math.min(draft.anchor + ANCHOR_REACH, outcome.count) }
        }

        const stored = decodeCbor(bytes)[0] as Draft
        if (stored.anchor !== draft.anchor) {
          return stored
        }

        const moved = { ...stored, anchor: outcome.count }
        await this.#save(key, moved)
        return moved
      })
    }
  }

  #save(key: string, draft: Draft | undefined): Promise<void> {
    return this.vault.host.storage.commit(new Map([[key, draft && encodeCbor([draft], 'post')]]))
  }

  #remember(key: string, draft: Draft): Pending {
    const { id, userId = '' } = this.vault.host.waypost
    const times = { postedAtMs: draft.createdAtMs, editedAtMs: 0 }
    const pending = { key, draft, post: { ...draft, ...times, author: { id, userId }, number: 0 } }

    this.pending.set(key, pending)
    void this.#notify(draft.feed)
    return pending
  }

  #forget({ key, draft }: Pending): Promise<unknown> {
    this.pending.delete(key)
    return this.#notify(draft.feed)
  }

  #giveUp(pending: Pending, error: WaypostError): void {
    const { caller, draft, post } = pending
    void this.#forget(pending).then(() => caller?.reject(error))
    this.detach(describePost<Attachment>(post)?.attachments ?? [])

    const telling = this.#viewsOf(draft.feed).map((view) => view.onRefused(post, error))
    void Promise.all(telling).then((told) => caller || told.includes(true) || reportUncaught(error))
  }

  /** Deletes the files of a post that will not be stored. A reader cannot, so its files stay. */
  detach(attachments: readonly Attachment[]): void {
    const { loadFiles, host } = this.vault

    for (const attachment of attachments) {
      loadFiles()
        .then((files) => files.detach(attachment))
        .catch(host.report.failure("deleting a post's files"))
    }
  }

  #setError(error: WaypostError | undefined): void {
    if (error?.message !== this.error?.message) {
      this.error = error
      for (const view of this.views) {
        void view.onOutboxChange()
      }
    }
  }

  #notify(feed: string): Promise<unknown> {
    return Promise.all(this.#viewsOf(feed).map((view) => view.onOutboxChange()))
  }

  #viewsOf(feed: string | undefined): FeedView[] {
    return [...this.views].filter(({ name }) => name === feed)
  }
}
