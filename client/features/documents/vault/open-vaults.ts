// Keeps track of a client's open vaults, and of the work that closed ones have left on the device.
// This file and its imports are what every vault loads once its client has started.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import { decodeCbor, encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { lazy } from '../../../../protocol/core/base/promises.ts'
import { hasLostAccess } from '../../../../protocol/features/documents/feeds/lost-access.ts'
import { DOCUMENT_KEEP_ALIVE_MS } from '../../../../protocol/features/documents/limits.ts'
import type { DocumentProblem } from '../../../../protocol/features/documents/problems.ts'
import {
  type BaseWaypost,
  BOOKKEEPING_MARK,
  type CallOptions,
  type Changes,
  documentIdInKey,
  type EdgeAccess,
  extendCore,
  type FeatureHost,
  getEdges,
  getFeatureHost,
  isServer,
  loadCode,
  oncePer,
  QUEUED_FILES_FOLDER,
  wallClockMs,
} from '../../../host/index.ts'
import { type DocumentAccess, type FoundDocument, findRoom, getDocumentEdge } from './access.ts'
import type { DocumentTarget } from './document-url.ts'
import { deleteUnusedLogs, hasStoredLog, tryToErase } from './erasures.ts'
import type { FirstView } from './first-view.ts'
import { LocalVault, readStoredVault, type VaultStore } from './local-vault.ts'
import { Membership } from './membership.ts'
import { type CatalogueNote, CatalogueNotes } from './notes.ts'
import { FOLDERS, toShortcutKey } from './storage-keys.ts'
import { Vault } from './vault.ts'

/** After these, the edge does not let this client read the document. */
const ACCESS_PROBLEMS: readonly (DocumentProblem | undefined)[] = ['removed', 'deleted', 'refused']

const WORK_CHECK_PERIOD_MS = 600_000

/** What the feeds do with the posts that wait on this device, for the background sync. */
interface StoredPosts {
  /** Resolves to the ids of the vaults with posts that this client is not sending. */
  findStranded(): Promise<string[]>

  send(vault: Vault): Promise<void>
}

export const getOpenVaults = oncePer(
  (waypost: BaseWaypost) => new OpenVaults(getFeatureHost(waypost, 'documents')),
)

export class OpenVaults {
  readonly host: FeatureHost
  readonly notes: CatalogueNotes

  /** The vaults that have been started, and have not closed yet. */
  readonly vaults = new Set<Vault>()

  /** Resolves once we have erased what we have begun to: deleted documents, and refused posts. */
  erasing: Promise<unknown> = Promise.resolve()

  /** Set once a feed has been opened. */
  posts: StoredPosts | undefined

  #usesBackgroundSync = false
  #workTimer: ReturnType<typeof setInterval> | undefined

  constructor(host: FeatureHost) {
    this.host = host
    this.notes = new CatalogueNotes(host)

    host.onClose(async () => {
      await Promise.all([...this.vaults].map((vault) => vault.close()))
      await this.erasing
    })

    host.waypost.on('access', () => {
      for (const vault of this.vaults) {
        vault.dispatch({ kind: 'accessGained' })
        vault.files?.retryRefused()
      }
    })

    // A hidden page may never run again. A closing one gets more time if it starts at its first sign.
    const page = globalThis.document
    page?.addEventListener('visibilitychange', () => page.hidden && this.#flush(), {
      signal: host.signal,
    })
    globalThis.addEventListener?.('beforeunload', () => this.#flush(), { signal: host.signal })

    // Signing out sends what it can, and then checks the storage for unsent edits.
    extendCore(host, {
      flush: async () => {
        this.#flush()
        const hasWork = this.#usesBackgroundSync || (await this.findStrandedWork()).size > 0
        if (hasWork && host.self.isPersistent) {
          await (await this.#loadBackgroundSync()).runRound({ isRefresh: false })
        }
      },
    })
  }

  get edge(): EdgeAccess {
    return getDocumentEdge(this.host)
  }

  #flush(): void {
    for (const vault of this.vaults) {
      vault.dispatch({ kind: 'flush' })
    }
  }

  /** With `readsLog`, a vault that skips the log does not count. */
  isOpen(id: string, { readsLog = false } = {}): boolean {
    return [...this.vaults].some((vault) => vault.id === id && (!readsLog || vault.reader))
  }

  // ---- loading and starting ---------------------------------------------------------------------

  /** Loads a vault that skips the log, without connecting it. The caller must close it. */
  async load(access: DocumentAccess): Promise<Vault> {
    const { host } = this
    const id = toBase64url(access.id)
    const store = this.createStore(id)

    const local = new LocalVault()
    local.store = store

    const members = new Membership(host.suite, access, local.save)
    const [stored, hasLog] = await Promise.all([
      readStoredVault(store, id),
      hasStoredLog(store.storage, id),
      members.load(store.storage, access.creation),
    ])
    local.load(store, stored)
    local.hasUnreadLog = hasLog

    return new Vault({ host, access, members, local })
  }

  createStore(id: string): VaultStore {
    const { host, notes } = this
    const { storage, self } = host

    // If the disk may be full, we delete what can be downloaded again, and try once more.
    const commit = (changes: Changes) =>
      notes.commitWithNotes(changes).catch(async (error: Error) => {
        const isInUse = (otherId: string) => otherId === id || this.isOpen(otherId)
        if (!mayBeFull(error) || !(await deleteUnusedLogs(storage, isInUse))) {
          throw error
        }

        await notes.commitWithNotes(changes)
      })

    return {
      identityId: self.id,
      network: self.network,
      isPersistent: self.isPersistent,
      storage,
      files: getFeatureHost(host.waypost, 'attachments').storage,
      isEvicted: () => host.error?.reason === 'storage-evicted',
      commit,
    }
  }

  /** Connects a vault to the edge, and records on this device what becomes of it. */
  start(vault: Vault, firstView?: FirstView): void {
    this.vaults.add(vault)
    vault.signal.addEventListener('abort', () => this.vaults.delete(vault))

    this.#recordStatus(vault)
    this.#watchForLoss(vault)
    vault.connect(firstView)
  }

  /**
   * After we have caught up with the edge, the background sync can skip the vault for a while,
   * unless we have skipped a log of which this device has a copy.
   */
  #recordStatus(vault: Vault): void {
    let wasSynced = false

    vault.watchStatus(() => {
      const { role, isSynced } = vault.status
      vault.local.saveRole(role)

      if (isSynced && !wasSynced && !vault.local.hasUnreadLog) {
        vault.local.save(FOLDERS.checked + vault.id, encodeCbor([wallClockMs()], 'date'))
      }
      wasSynced = isSynced
    })
  }

  #watchForLoss(vault: Vault): void {
    const { id, access } = vault
    const { report } = this.host
    let refusal: Promise<unknown> | undefined

    const stopWatching = vault.events.add('status', () => {
      const { hasEnded, syncProblem, syncError } = vault.status
      if (refusal === undefined && hasEnded && hasLostAccess(syncError)) {
        refusal = this.refusePosts(id, syncError).catch(report.failure('giving up posts'))
        this.erasing = Promise.all([this.erasing, refusal])
      }

      // If erasing fails, the background sync tries again.
      const erasure = syncProblem === 'deleted' ? tryToErase(vault, refusal) : undefined
      if (erasure !== undefined) {
        stopWatching()
        this.erasing = Promise.all([this.erasing, erasure])
          .then(() => this.notes.add(access, { isDeleted: true, deletedAtMs: wallClockMs() }))
          .catch(report.failure('erasing a deleted document'))
      } else if (syncProblem === 'removed') {
        stopWatching()
        this.notes.addRemoval(access)
      }
    })
  }

  /** Loads the outbox only if there are posts, because a page without feeds rarely has any. */
  async refusePosts(id: string, error: WaypostError): Promise<void> {
    const { host } = this
    const posts = await host.storage.list(`${FOLDERS.posts}${id}/`, { limit: 1 })

    if (posts.length > 0) {
      const { refusePosts } = await loadCode(() => import('./outbox.ts'))
      await refusePosts(host, id, error)
    }
  }

  /** Starts a vault for background work, and waits until we know that we are a member. */
  async connect(vault: Vault, limits?: CallOptions): Promise<void> {
    this.host.signal.throwIfAborted()
    limits?.signal?.throwIfAborted()

    this.start(vault)
    await waitForAdmission(vault, limits)
  }

  // ---- the application's vaults -----------------------------------------------------------------

  /** Finds a target's id and keys. Any but a room's needs the caller's `findAccess`. */
  async find(target: DocumentTarget, findAccess = findRoom): Promise<FoundDocument> {
    const { host } = this
    getEdges(host).forgetRefusal() // The user may have signed in since an edge refused us.

    // This device may still be erasing its copy of a deleted document, which could be this one.
    await this.erasing
    const found = await findAccess(host, target)

    if (host.self.isPersistent && !isServer()) {
      this.#saveShortcut(target, found).catch(host.report.failure("storing a document's shortcut"))
    }

    return found
  }

  async #saveShortcut(target: DocumentTarget, { access, origin }: FoundDocument): Promise<void> {
    const { storage, suite, self } = this.host
    const key = await toShortcutKey(suite.hash, self.id, target, origin.seed)
    const id = toBase64url(access.id)

    if (new TextDecoder().decode(await storage.get(key)) !== id) {
      await storage.commit(new Map([[key, utf8(id)]]))
    }
  }

  /**
   * Starts a vault that the application has opened. `describe` returns what the catalogue should
   * say about it. The result waits until we know that we are a member, and rejects if we are not.
   */
  open(
    vault: Vault,
    firstView: FirstView,
    describe: () => CatalogueNote,
  ): (signal: AbortSignal) => Promise<void> {
    const { access, members } = vault

    // The catalogue is told once we know our role, and again at the end, when the size is known.
    // Without a role, it is told only of edits, which the background sync must be able to find.
    const opening = {
      openedAtMs: Date.now(),
      isRemoved: false,
      isDeleted: false,
      isUnopened: false,
    }
    const noteOpening = () => {
      const hasUnsentEdits = vault.pendingEdits.some(({ isOwn }) => isOwn)
      const isWorthListing = members.role !== undefined || hasUnsentEdits
      if (isWorthListing && !ACCESS_PROBLEMS.includes(vault.status.syncProblem)) {
        this.notes.add(access, { ...opening, ...describe() })
      }
    }

    this.start(vault, firstView)
    noteOpening()
    vault.signal.addEventListener('abort', noteOpening)

    if (this.host.self.isPersistent && access.room !== undefined) {
      this.#watchForBackgroundWork()
    }

    return async (signal) => {
      signal.throwIfAborted()
      if (await waitForAdmission(vault, { signal, timeoutMs: Infinity })) {
        noteOpening()
      }
    }
  }

  // ---- closed documents -------------------------------------------------------------------------

  /** Starts the background sync of a persistent identity, unless that is already running. */
  syncInBackground({ hasUnsentWork = false } = {}): void {
    const { host } = this

    if (host.self.isPersistent && !host.signal.aborted) {
      this.#usesBackgroundSync = true
      this.#loadBackgroundSync()
        .then((background) => {
          background.dispatch({ kind: 'used' })
          if (hasUnsentWork) {
            background.dispatch({ kind: 'closedWithUnsentEdits' })
          }
        })
        .catch(host.report.failure('syncing in the background'))
    }
  }

  readonly #loadBackgroundSync = lazy(async () => {
    const options = { retryWhile: () => !this.host.signal.aborted }
    const code = await loadCode(() => import('../list/background-sync.ts'), options)

    return new code.BackgroundSync(this)
  })

  /**
   * A room's vault starts the background sync only if that has work. Another tab can leave some
   * at any time, so we keep looking.
   */
  #watchForBackgroundWork(): void {
    const { signal, report } = this.host
    const check = () => {
      if (!this.#usesBackgroundSync) {
        this.#syncIfThereIsWork().catch(report.failure('syncing in the background'))
      }
    }

    if (this.#workTimer === undefined && !signal.aborted) {
      this.#workTimer = setInterval(check, WORK_CHECK_PERIOD_MS)
      signal.addEventListener('abort', () => clearInterval(this.#workTimer))
      check()

      // The timer must not keep a Node process alive.
      ;(this.#workTimer as { unref?: () => void }).unref?.()
    }
  }

  /** There is work if a closed document has unsent edits, or is due to be renewed at the edge. */
  async #syncIfThereIsWork(): Promise<void> {
    const isDue = ([id, checkedAtMs]: [string, number]) =>
      !this.isOpen(id) && wallClockMs() >= checkedAtMs + DOCUMENT_KEEP_ALIVE_MS

    const [strandedIds, checkDates] = await Promise.all([
      this.findStrandedWork(),
      this.listCheckDates(),
    ])
    if (strandedIds.size > 0 || [...checkDates].some(isDue)) {
      this.syncInBackground({ hasUnsentWork: true })
    }
  }

  /** Resolves to when the edge last answered this device about each document, by its id. */
  async listCheckDates(): Promise<Map<string, number>> {
    const entries = await this.host.storage.list(FOLDERS.checked)
    return new Map(
      entries.map(([key, date]) => [documentIdInKey(key), decodeCbor(date)[0] as number]),
    )
  }

  /**
   * Resolves to the ids of the documents with stored edits or files that this client is not
   * sending. Even an open document can have some, if another tab made them while this one was
   * frozen.
   */
  async findStrandedWork(): Promise<Set<string>> {
    const { storage, waypost } = this.host
    const edits = await storage.list(FOLDERS.pending)
    const files = await getFeatureHost(waypost, 'attachments').storage.list(QUEUED_FILES_FOLDER)

    const vaults = [...this.vaults]
    const sentKeys = new Set(vaults.flatMap((vault) => vault.pendingEdits.map(({ key }) => key)))
    const uploadingIds = vaults.filter(({ local }) => local.hasQueuedFiles).map(({ id }) => id)

    const stranded = [
      ...edits.filter(([key]) => !sentKeys.has(key) && !key.includes(BOOKKEEPING_MARK)),
      ...files.filter(([key]) => !uploadingIds.includes(documentIdInKey(key))),
    ]

    const idsWithPosts = (await this.posts?.findStranded()) ?? []
    return new Set([...stranded.map(([key]) => documentIdInKey(key)), ...idsWithPosts])
  }
}

/**
 * Waits for the edge to admit a client that is new to the document, and rejects if it does not.
 * Resolves to false at once if the stored ACL includes us.
 */
async function waitForAdmission(vault: Vault, limits?: CallOptions): Promise<boolean> {
  const { invitation, wantsUndelete } = vault.access
  const { group, acl, slot } = vault.members

  // A group's key changes from time to time, so an unlisted one does not mean that we lack access.
  if (group === undefined ? slot !== undefined : acl.version > 0) {
    return false
  }

  // Undeleting is a write, which cannot succeed without an allowance.
  const finalProblems = [...ACCESS_PROBLEMS, 'unverified', ...(wantsUndelete ? ['quota'] : [])]

  const hasAnswer = () => {
    const { isSynced, hasEnded, problem, refusal } = vault.status

    // A caller without a time limit also waits for the end of a temporary refusal. A replaced
    // identity is refused until the application starts another client, however.
    const isTemporary =
      refusal?.isPermanent === false && refusal.error.reason !== 'identity-replaced'
    const keepsTrying = isTemporary && limits?.timeoutMs === Infinity

    return isSynced || hasEnded || (finalProblems.includes(problem) && !keepsTrying)
  }
  await vault.until('openDocument', hasAnswer, limits)

  const { role, problem, refusal, error } = vault.status
  if (problem === 'quota' || (refusal !== undefined && ACCESS_PROBLEMS.includes(problem))) {
    throw error
  }

  // We have a role once the verified ACL includes us. The document then opens, even if some of
  // its edits are `unverified`, and shows that problem in its status.
  if (role === undefined) {
    const message = invitation
      ? 'this invitation is not valid. It may have been used or cancelled, or may have expired'
      : 'this user is not a member of the document'

    throw new WaypostError('not-allowed', message, {
      hint: 'Ask an admin to add or invite the user.',
    })
  }

  return true
}

/**
 * Freeing storage deletes the user's offline copies, so we rule out a full disk where we can.
 * Browsers have a standard error for it, but any error of another kind of storage may be one.
 */
function mayBeFull({ cause }: Error): boolean {
  return cause instanceof DOMException ? cause.name === 'QuotaExceededError' : true
}
