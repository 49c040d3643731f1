// What is behind one handle of a feed. It hosts a window (protocol/features/documents/feeds), shows
// it together with the pending posts, and keeps its newest page on the device.
//
// Reads and news change the window one at a time, in the order in which they began.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import {
  copyValue,
  encodeCbor,
  tryDecodeCbor,
} from '../../../../protocol/core/base/formats/cbor.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { SerialQueue, withDeadline } from '../../../../protocol/core/base/promises.ts'
import { QUEUED_FILE_BYTES_MAX } from '../../../../protocol/features/attachments/limits.ts'
import { hasLostAccess } from '../../../../protocol/features/documents/feeds/lost-access.ts'
import {
  describePost,
  encodeBody,
  type FeedNews,
  isSameAuthor,
  type OpenedPage,
  type OpenedPost,
  POST_FILES_MAX,
  postId,
} from '../../../../protocol/features/documents/feeds/posts.ts'
import {
  applyNews,
  type FeedWindow,
  loadNewest,
  loadOlder,
  type Reading,
} from '../../../../protocol/features/documents/feeds/window.ts'
import { problemError, SyncFailure } from '../../../../protocol/features/documents/problems.ts'
import {
  type CallOptions,
  checkOptions,
  oncePer,
  type Resource,
  runSchema,
  type Schema,
  wallClockMs,
  within,
} from '../../../host/index.ts'
import type { Attachment } from '../../attachments/index.ts'
import { reportUncaught } from '../vault/local-vault.ts'
import { type Outbox, type Pending, refusePosts } from '../vault/outbox.ts'
import { FOLDERS } from '../vault/storage-keys.ts'
import type { VaultSource } from '../vault/vault-source.ts'
import type { FeedEvents, Post, PostOptions } from './api.ts'
import { createDraft, type FeedRequests, newestPageFrame, refusalError } from './requests.ts'
import { loadVaultCode } from './room-vault.ts'
import { type FeedView, getVaultFeeds, trackPosts, type VaultFeeds } from './vault-feeds.ts'

/** How long closing waits for the edge to store the pending posts. */
const CLOSE_WAIT_MS = 1_000

/** How long a feed whose user has lost access stays open, to report its pending posts. */
const REFUSAL_WAIT_MS = 5_000

interface Settings {
  readonly name: string
  readonly schema: Schema<unknown> | undefined
  readonly pageSize: number
}

interface Item {
  readonly number: number
  readonly post: OpenedPost
  readonly shown: Post | undefined
}

/** A room can be refused before its vault is loaded, and this device may still have its posts. */
const findUnloadedVault = oncePer(async ({ waypost, target }: VaultSource) => {
  const vaults = (await loadVaultCode()).getOpenVaults(waypost)
  void trackPosts(vaults)

  // A device that cannot get the room's key has none stored, and so has no posts either.
  const found = await vaults.find(target).catch((error) => {
    return hasLostAccess(error) ? undefined : Promise.reject(error)
  })

  return found && { host: vaults.host, id: toBase64url(found.access.id) }
})

export class OpenFeed implements FeedView {
  readonly name: string
  /** The fields of the application's handle. */
  readonly shown = {
    posts: [] as readonly Post[],
    count: 0,
    hasOlder: false,
    canPost: false,
    canModerate: false,
  }

  readonly #source: VaultSource
  readonly #resource: Resource<FeedEvents>
  readonly #settings: Settings
  readonly #started: Promise<VaultFeeds>
  readonly #turns = new SerialQueue()
  /** Keeps a repeated edit from overtaking a later one. */
  readonly #changes = new SerialQueue()

  #feeds: VaultFeeds | undefined
  #window: FeedWindow<Item> = { posts: [], count: 0, hasOlder: false }
  /** Our pending posts. Each is undefined until the schema has accepted it. */
  readonly #pending = new Map<Pending, Post | undefined>()
  /** The latest page, from the edge or from this device. We are ready once we have one. */
  #page: Omit<OpenedPage, 'posts'> | undefined
  /** The window is current for as long as these are the vault's `requests`. */
  #readWith: FeedRequests | undefined
  #isCatchingUp = false
  #hasCaughtUp = false
  /** Set while we stay open only to report the pending posts. */
  #lostAccess: WaypostError | undefined

  constructor(source: VaultSource, resource: Resource<FeedEvents>, settings: Settings) {
    this.name = settings.name
    this.#source = source
    this.#resource = resource
    this.#settings = settings

    // A feed without a page is a badge, which can wait.
    if (settings.pageSize > 0) {
      source.firstView.show(newestPageFrame(this.name, settings.pageSize))
    }

    resource.timeoutError = () => source.resource.error ?? source.vault?.connectionError
    this.#started = this.#start()
    this.#started.catch(this.#fail)
  }

  readonly #fail = (error: unknown): void => {
    const { problem } = SyncFailure.from(error)
    const code = problem === 'unverified' || problem === 'version-mismatch' ? problem : 'internal'

    // If the source is closing, the handle gets the reason from there.
    if (!this.#source.resource.closed.aborted) {
      void this.#resource.end(
        error instanceof WaypostError ? error : problemError(code, error as Error),
      )
    }
  }

  async #start(): Promise<VaultFeeds> {
    const { vaults, vault } = await this.#source.whenAdmitted
    const { closed } = this.#resource
    const feeds = getVaultFeeds(vault)

    const [stored] = await Promise.all([vault.host.storage.get(this.#pageKey), feeds.outbox.load()])
    const page = stored && (tryDecodeCbor(stored)[0] as OpenedPage | undefined)
    if (page !== undefined) {
      const keptSinceMs = page.retentionMs > 0 ? wallClockMs() - page.retentionMs : 0
      const posts = page.posts.filter(({ postedAtMs }) => postedAtMs > keptSinceMs)
      this.#window = await this.#toWindow({ ...page, posts })
      this.#page = page
    }

    void trackPosts(vaults)
    feeds.onStranded = () => vaults.syncInBackground({ hasUnsentWork: true })

    // A post can have files during an outage, when it would be too late to download their code.
    if (this.#settings.pageSize > 0) {
      vault.loadFiles().catch(vault.host.report.failure('preparing for outages'))
    }

    if (!closed.aborted) {
      feeds.addView(this)
      vault.events.add('status', () => this.showState(), { signal: closed })
      this.#feeds = feeds
      await this.#addPending(feeds.outbox)
      this.#show()
    }

    return feeds
  }

  /** Call this when the user has lost access, and close the handle afterwards. */
  async refusePending(error: WaypostError): Promise<void> {
    this.#lostAccess = error

    const refuse = async () => {
      const vault = this.#source.vault ?? (await findUnloadedVault(this.#source))
      await (vault && refusePosts(vault.host, vault.id, error, this))
    }

    await withDeadline(refuse(), REFUSAL_WAIT_MS, () => {})
  }

  /** Calls `release` once we no longer need the vault, which an upload can delay for long. */
  async close(release: () => unknown): Promise<void> {
    const feeds = this.#feeds
    feeds?.removeView(this)
    await feeds?.outbox.intake.settled()

    // A call of `post()` reports it if its post is still pending afterwards.
    if (feeds?.requests !== undefined && feeds.outbox.pending.size > 0) {
      const sent = Promise.allSettled([feeds.flush()])
      if (feeds.outbox.queue.some(({ draft }) => draft.fileIds.length > 0)) {
        return void sent.then(release)
      }

      await withDeadline(sent, CLOSE_WAIT_MS, () => {})
    }

    await release()
  }

  // ---- reading ----------------------------------------------------------------------------------

  #catchUp(feeds: VaultFeeds): void {
    this.#isCatchingUp = true
    feeds.send()

    const read = (requests: FeedRequests) =>
      this.#turns.run(async () => {
        // Nobody has scrolled back in a page that has only just come from the device.
        const oldPosts = this.#hasCaughtUp ? this.#window.posts : []
        await this.#read(requests, loadNewest(oldPosts, this.#settings.pageSize))

        this.#readWith = requests
        this.#hasCaughtUp = true
        this.#isCatchingUp = false
        this.#saveAndShow()
      })

    feeds.keepTrying(this.#resource.closed, read).catch(this.#fail)
  }

  async #read(requests: FeedRequests, reading: Reading<Item>): Promise<void> {
    let page = this.#page
    let step = reading.next()

    while (!step.done) {
      const next = await requests.read({ feed: this.name, ...step.value })
      step = reading.next(await this.#toWindow(next))
      page = next
    }

    this.#page = page
    this.#window = step.value
  }

  onNews({ count, post }: FeedNews): void {
    const apply = async () => {
      const requests = this.#readWith
      if (requests === undefined || requests !== this.#feeds?.requests) {
        return
      }

      const old = this.#window
      const isCounter = this.#settings.pageSize === 0
      if (isCounter) {
        this.#window = { ...old, count: Math.max(old.count, count) }
      } else if (post !== undefined) {
        // After a gap, or a post whose key we do not have yet, we read the window again.
        const opened = post.epoch < requests.epochs.length && (await requests.open(this.name, post))
        const window = opened && applyNews(old, await this.#toItem(opened, this.#page?.self))
        this.#readWith = window ? requests : undefined
        this.#window = window || old
      }

      this.#saveAndShow()
    }

    this.#turns.run(apply).catch(this.#fail)
  }

  async #toWindow({ posts, count, hasOlder, self }: OpenedPage): Promise<FeedWindow<Item>> {
    return {
      count,
      hasOlder,
      posts: await Promise.all(posts.map((post) => this.#toItem(post, self))),
    }
  }

  async #toItem(post: OpenedPost, self = post.author): Promise<Item> {
    const { number, author } = post
    const fields = describePost<Attachment>(post)
    const checked = fields && (await runSchema(this.#settings.schema, fields.content))
    if (fields === undefined || checked?.issues) {
      return { number, post, shown: undefined }
    }

    const place = { number: number || undefined, isPending: number === 0 }
    const shown = {
      ...fields,
      ...place,
      content: checked?.value,
      isOwn: isSameAuthor(author, self),
    }
    return { number, post, shown }
  }

  // ---- showing ----------------------------------------------------------------------------------

  /** A new post shows at once. One that has left the outbox stays until its news is applied. */
  async onOutboxChange(): Promise<void> {
    const feeds = this.#feeds
    if (feeds === undefined) {
      return
    }

    await this.#addPending(feeds.outbox)
    this.#show()

    const current = new Set(feeds.outbox.queue)
    const ended = [...this.#pending.keys()].filter((pending) => !current.has(pending))
    if (ended.length === 0) {
      return
    }

    // If the room's other vault has sent a post, our own socket may not have its news yet.
    const isShown = ({ number = 0 }: Pending) => number <= this.#window.count
    if (!(await this.#turns.run(() => ended.every(isShown)))) {
      const roundTrip = ({ connection }: FeedRequests) => connection.roundTrip()
      await feeds.keepTrying(this.#resource.closed, roundTrip).catch(() => {}) // We have closed.
    }

    await this.#turns.run(() => {
      for (const pending of ended) {
        this.#pending.delete(pending)
      }
      this.#show()
    })
  }

  async #addPending({ queue }: Outbox): Promise<void> {
    const added = queue.filter((each) => each.draft.feed === this.name && !this.#pending.has(each))

    const add = async (pending: Pending) => {
      this.#pending.set(pending, undefined)
      const { shown } = await this.#toItem(pending.post)
      if (this.#pending.has(pending) && this.#settings.pageSize > 0) {
        this.#pending.set(pending, shown)
      }
    }

    await Promise.all(added.map(add))
  }

  async onRefused(post: OpenedPost, error: WaypostError): Promise<boolean> {
    const { shown } = await this.#toItem(post)
    return shown !== undefined && this.#resource.emit('refused', shown, error).length > 0
  }

  get #pageKey(): string {
    // A preview of one post must not replace the page of the whole conversation.
    return `${FOLDERS.feeds}${this.#source.vault?.id}/${this.#settings.pageSize} ${this.name}`
  }

  #saveAndShow(): void {
    const { posts, count, hasOlder } = this.#window
    const local = this.#source.vault?.local

    if (local?.store?.isPersistent) {
      // We keep what fails our schema, because a newer version of the application may read it.
      const newest = posts.filter(({ post }) => post.body).slice(0, this.#settings.pageSize)
      const page = {
        ...this.#page,
        count,
        hasOlder: hasOlder || newest.length < posts.length,
        posts: newest.map(({ post }) => post),
      }
      local.save(this.#pageKey, encodeCbor([page], 'page'))
    }

    this.#show()
  }

  #show(): void {
    const { count, hasOlder, posts: items } = this.#window

    // A hostile author can reuse an id. Its newest post counts, because every window has that one,
    // including a moderator's.
    const visible = items.flatMap(({ shown }) => shown ?? []).reverse()
    const newestById = new Map(visible.map((post) => [post.id, post]))
    const posts = visible.filter((post) => newestById.get(post.id) === post)

    const storedIds = new Set(this.#pending.size > 0 ? items.map(({ post }) => postId(post)) : [])
    for (const post of this.#pending.values()) {
      if (post !== undefined && !storedIds.has(post.id)) {
        posts.push(post)
      }
    }

    const old = this.shown.posts
    const isSame = posts.length === old.length && posts.every((post, at) => post === old[at])

    this.showState({
      posts: isSame ? old : posts,
      count,
      hasOlder: hasOlder && this.#settings.pageSize > 0,
    })
  }

  /** Call this whenever the source's state may have changed. */
  showState(content: Partial<OpenFeed['shown']> = {}): void {
    const feeds = this.#feeds
    const { vault, resource: parent } = this.#source
    const role = vault?.status.role
    const isCurrent = this.#readWith !== undefined && this.#readWith === feeds?.requests
    if (feeds?.requests !== undefined && !isCurrent && !this.#isCatchingUp) {
      this.#catchUp(feeds)
    }

    const canPost = role !== undefined && role !== 'read' && this.#page?.canPost !== false
    const next = { ...content, canPost, canModerate: canPost && this.#page?.canModerate === true }
    const hasChanged = Object.entries(next).some(
      ([name, value]) => Reflect.get(this.shown, name) !== value,
    )
    Object.assign(this.shown, next)

    const isReady = this.#resource.isReady || (this.#page !== undefined && 'posts' in content)
    const outage =
      isReady || !feeds?.vault.status.lossCount ? undefined : feeds.vault.connectionError

    // A newer `version` stops only the document's edits. A newer protocol closes the handle.
    const parentError = parent.error?.code === 'version-mismatch' ? undefined : parent.error
    const error = feeds?.error ?? parentError ?? outage
    const state = isReady ? (isCurrent ? 'online' : 'offline') : 'loading'
    const isSameError = error?.message === this.#resource.error?.message
    this.#resource.setState(state, isSameError ? this.#resource.error : error, isReady)

    if (hasChanged) {
      this.#resource.emit('change')
    }
  }

  // ---- the application's calls ------------------------------------------------------------------

  async post(value: unknown, { files = [], ...options }: PostOptions) {
    if (!Array.isArray(files) || !files.every((file) => file instanceof Blob)) {
      throw new TypeError('post: files must be an array of File or Blob objects')
    }
    if (files.length > POST_FILES_MAX) {
      throw new RangeError(`post: a post can have at most ${POST_FILES_MAX} files`)
    }
    if (files.some(({ size }) => size > QUEUED_FILE_BYTES_MAX)) {
      const problem = `post: a file is larger than ${QUEUED_FILE_BYTES_MAX} bytes`
      throw new WaypostError('too-large', problem, {
        hint: 'Upload it with `document.attach()`, and post its reference.',
      })
    }

    const content = copyValue(value, 'post')
    encodeBody('post', content) // Throws before any file is stored.

    return this.#call('post', options, async (feeds, signal) => {
      const { vault } = feeds
      if (this.#lostAccess !== undefined) {
        throw this.#lostAccess
      }
      if (vault.status.role === 'read') {
        throw refusalError('read-only')
      }

      const add = async () => {
        const attachments: Attachment[] = []

        try {
          await this.#checkContent('post', content)
          for (const file of files) {
            attachments.push(await (await vault.loadFiles()).add(file))
          }

          const body = encodeBody('post', content, attachments)
          const fileIds = attachments.map(({ id }) => id)
          const draft = createDraft({ feed: this.name, body, fileIds, anchor: this.#window.count })
          return { stored: feeds.add(draft, signal) }
        } catch (error) {
          feeds.detach(attachments)
          if (signal.aborted) {
            reportUncaught(error) // The call has already ended.
          }

          throw error
        }
      }

      const { stored } = await feeds.outbox.intake.run(add)
      return stored
    })
  }

  async edit(id: string, content: unknown, options: CallOptions): Promise<void> {
    const { post, shown } = this.#find(id)
    const body = encodeBody('edit', content, shown?.attachments)

    return this.#change('edit', options, async (requests) => {
      await this.#checkContent('edit', tryDecodeCbor(body)[0])
      await requests.edit(this.name, post, body)
    })
  }

  /** Nobody would ever see content that fails the schema, not even its author. */
  async #checkContent(what: string, content: unknown): Promise<void> {
    const { issues } = await runSchema(this.#settings.schema, content)
    if (issues) {
      const reason = (issues as { message?: string }[])[0]?.message
      throw new TypeError(`${what}: the content does not match the schema: ${reason}`)
    }
  }

  async delete(id: string, options: CallOptions): Promise<void> {
    const { post } = this.#find(id)
    return this.#change('delete', options, (requests) => requests.delete(this.name, post))
  }

  loadOlder(options: CallOptions): Promise<void> {
    const read = async (requests: FeedRequests) => {
      if (requests !== this.#readWith) {
        throw new SyncFailure()
      }

      await this.#read(requests, loadOlder(this.#window, this.#settings.pageSize))
      this.#show()
    }

    return this.#call('loadOlder', options, (feeds, signal) =>
      feeds.keepTrying(signal, (requests) => this.#turns.run(() => read(requests))),
    )
  }

  #find(id: string): Item {
    const matches = this.#window.posts.filter(({ post }) => postId(post) === id)
    const item = matches.find(({ shown }) => shown) ?? matches[0]
    if (item === undefined) {
      throw refusalError('not-found')
    }

    return item
  }

  #change(what: string, options: CallOptions, send: (requests: FeedRequests) => Promise<void>) {
    return this.#call(what, options, async (feeds, signal) => {
      await this.#changes.run(() => feeds.keepTrying(signal, send))

      // The news has arrived before the answer, so `posts` shows the change after this turn.
      await this.#turns.run(() => {})
    })
  }

  #call<Result>(
    what: string,
    options: CallOptions,
    work: (feeds: VaultFeeds, signal: AbortSignal) => Promise<Result>,
  ): Promise<Result> {
    checkOptions(what, options, ['timeoutMs', 'signal'])
    this.#resource.client?.start()

    // The handle aborts the options' signal shortly after it has closed.
    const closed = new AbortController().signal
    const timeoutMs = options.timeoutMs ?? (what === 'post' ? Infinity : undefined)

    return within(what, { ...options, timeoutMs, closed }, async (signal) => {
      const feeds = await this.#started
      signal.throwIfAborted()
      return work(feeds, signal)
    })
  }
}
