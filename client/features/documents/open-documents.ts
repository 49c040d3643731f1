// Opens the replicas of a client's documents, and keeps track of them. This file and its imports
// are what a room's document loads once its client has started. Whatever else is needed loads on
// demand: the list of members, the catalogue with the background sync, the queue of files, and
// versions.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { decodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { lazy } from '../../../protocol/core/base/promises.ts'
import { DOCUMENT_KEEP_ALIVE_MS } from '../../../protocol/features/documents/limits.ts'
import type { DocumentProblem } from '../../../protocol/features/documents/problems.ts'
import {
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
  type Waypost,
  wallClockMs,
} from '../../host/index.ts'
import { type DocumentAccess, getDocumentEdge } from './access.ts'
import type { DocumentTarget } from './document-url.ts'
import { type FoundDocument, findAccess } from './find-access.ts'
import { CatalogueNotes } from './list/notes.ts'
import { LocalDocument } from './local-document.ts'
import { Membership } from './members/membership.ts'
import { PeerSync } from './peers/peer-sync.ts'
import type { DocumentPresence } from './peers/presence.ts'
import { Replica, type ReplicaOptions } from './replica.ts'
import { deleteUnusedLogs, tryToErase } from './storage/erasures.ts'
import { FOLDERS, toShortcutKey } from './storage/keys.ts'
import { type DocumentStore, readStoredContent } from './storage/stored-copy.ts'
import { applyAsEdit, buildUpdate, type Doc, hasContent, onNextEdit } from './yjs.ts'

/** After these, the edge does not let this client read the document. */
const ACCESS_PROBLEMS: readonly (DocumentProblem | undefined)[] = ['removed', 'deleted', 'refused']

const WORK_CHECK_PERIOD_MS = 600_000

/** The options of a document that matter for opening its replica. */
export interface OpenSettings {
  readonly initial: ((doc: Doc) => void) | undefined

  /** The option `version`. It has another name, because the ACL has versions too. */
  readonly schema: number

  readonly listed: boolean
}

export const getOpenDocuments = oncePer(
  (waypost: Waypost) => new OpenDocuments(getFeatureHost(waypost, 'documents')),
)

export class OpenDocuments {
  readonly host: FeatureHost
  readonly notes: CatalogueNotes

  /** The replicas that have been started, and have not closed yet. */
  readonly replicas = new Set<Replica>()

  /** Resolves when the erasures of deleted documents that have begun so far are over. */
  erasing: Promise<unknown> = Promise.resolve()

  /** Set once a feed has been opened. `findStranded` resolves to the ids of documents. */
  posts: { findStranded(): Promise<string[]>; send(replica: Replica): Promise<void> } | undefined

  #usesBackgroundSync = false
  #workTimer: ReturnType<typeof setInterval> | undefined

  constructor(host: FeatureHost) {
    this.host = host
    this.notes = new CatalogueNotes(host)

    host.onClose(async () => {
      await Promise.all([...this.replicas].map((replica) => replica.close()))
      await this.erasing
    })

    host.waypost.on('access', () => {
      for (const replica of this.replicas) {
        replica.dispatch({ kind: 'accessGained' })
        replica.files?.retryRefused()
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
    for (const replica of this.replicas) {
      replica.dispatch({ kind: 'flush' })
    }
  }

  isOpen(id: string): boolean {
    return [...this.replicas].some((replica) => replica.id === id)
  }

  // ---- loading and starting ---------------------------------------------------------------------

  /** Loads a document from this device, without connecting it. The caller must close it. */
  async load(access: DocumentAccess, options: ReplicaOptions = {}, local = new LocalDocument()) {
    const id = toBase64url(access.id)
    const store = this.#createStore(id)
    const { copy } = local

    const members = new Membership(this.host.suite, access, (key, value) => copy.save(key, value))

    // A page may have loaded the copy before its client started.
    const isLoaded = copy.store !== undefined
    copy.store = store

    const [content] = await Promise.all([
      isLoaded ? undefined : readStoredContent(store, id),
      members.load(store.storage, access.creation),
    ])

    // The catalogue only lists other documents, so its edits are not worth delaying a sign-out.
    local.role = members.role
    if (content !== undefined) {
      local.load(store, content, access.isCatalogue)
    }

    return new Replica(this, access, local, members, options)
  }

  #createStore(id: string): DocumentStore {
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

  /** Connects a replica to the edge, and records on this device if we lose access to it. */
  start(replica: Replica): void {
    const { access } = replica
    this.replicas.add(replica)
    replica.signal.addEventListener('abort', () => this.replicas.delete(replica))

    const stopWatching = replica.events.add('status', () => {
      const { syncProblem } = replica.status
      const erasure = syncProblem === 'deleted' ? tryToErase(replica) : undefined

      // If erasing fails, the background sync tries again.
      if (erasure !== undefined) {
        stopWatching()
        this.erasing = Promise.all([this.erasing, erasure])
          .then(() => this.notes.add(access, { isDeleted: true, deletedAtMs: wallClockMs() }))
          .catch(this.host.report.failure('erasing a deleted document'))
      } else if (syncProblem === 'removed') {
        stopWatching()
        this.notes.addRemoval(access)
      }
    })

    replica.connect()
  }

  /** Starts a replica for background work, and waits until we know that we are a member. */
  async connect(replica: Replica, limits?: CallOptions): Promise<void> {
    this.host.signal.throwIfAborted()
    limits?.signal?.throwIfAborted()

    this.start(replica)
    await waitForAdmission(replica, limits)
  }

  // ---- the application's documents --------------------------------------------------------------

  async find(target: DocumentTarget): Promise<FoundDocument> {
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
   * Starts the replica of a document that the application has opened. `admit` resolves once we know
   * that we are a member, and rejects if the edge says otherwise.
   */
  async open(
    { access, origin, wasDeleted }: FoundDocument,
    { schema, initial, listed }: OpenSettings,
    local: LocalDocument,
    presence: DocumentPresence,
  ): Promise<{ replica: Replica; admit(signal: AbortSignal): Promise<void> }> {
    const { host } = this
    const initialUpdate = initial && !wasDeleted && (await this.buildInitialUpdate(initial))
    const replica = await this.load(access, { schema, presence }, local)

    // Every device can make the initial content, so it does not count as begun here.
    const isNewHere = !local.hadContent && local.copy.rows.length === 0
    if (initialUpdate && isNewHere && local.role !== 'read' && local.apply([initialUpdate])) {
      local.copy.addPending(initialUpdate, { isBookkeeping: true })
      local.onChange()
    }

    // This makes us visible to the others.
    const { id, connectionId, userId } = host.waypost
    presence.identify({ id, connectionId, userId })

    // The catalogue is told once we know our role, and again at the end, when the size is known.
    // Without a role, it is told only of edits, which the background sync must be able to find.
    const opening = { schema, openedAtMs: Date.now(), isUnlisted: !listed, ...origin }
    const noteOpening = () => {
      const isWorthListing = local.role !== undefined || local.hasUnsentEdits
      if (isWorthListing && !ACCESS_PROBLEMS.includes(replica.status.syncProblem)) {
        const bytes = local.copy.rows.reduce((sum, { update }) => sum + update.length, 0)
        const fate = { isRemoved: false, isDeleted: false, isUnopened: false }
        this.notes.add(access, { ...opening, ...fate, bytes })
      }
    }

    this.start(replica)
    noteOpening()

    if (host.self.isPersistent && access.room !== undefined) {
      this.#watchForBackgroundWork()
    }

    replica.signal.addEventListener('abort', () => {
      noteOpening()
      if (!replica.hasNothingToUpload && !local.hasEditsAtRisk) {
        this.syncInBackground({ hasUnsentWork: true })
      }
    })

    const admit = async (signal: AbortSignal) => {
      signal.throwIfAborted()
      if (await waitForAdmission(replica, { signal, timeoutMs: Infinity })) {
        noteOpening()
      }

      await PeerSync.start(replica)
      if (host.self.isPersistent) {
        this.#prepareForOutages(replica).catch(host.report.failure('preparing for outages'))
      }
    }

    return { replica, admit }
  }

  /**
   * Builds the initial content with a Yjs client id derived from the content's hash. All devices
   * then produce the same update, so the content is not duplicated.
   */
  async buildInitialUpdate(initial: (doc: Doc) => void): Promise<Uint8Array> {
    const digest = await this.host.suite.hash.sha256(buildUpdate(initial, 0))
    return buildUpdate(initial, new DataView(digest.buffer, digest.byteOffset).getUint32(0))
  }

  /** Applies a later call's invitation, which may grant a higher role, and its initial content. */
  async applyLaterCall(replica: Replica, target: DocumentTarget, { initial }: OpenSettings) {
    if (target.url?.invitationSeed !== undefined) {
      const { invitation } = (await findAccess(this.host, target)).access
      await replica.runAlone(async () => Object.assign(replica.members, { invitation }))
    }

    if (initial !== undefined && !hasContent(replica.doc) && replica.status.role !== 'read') {
      applyAsEdit(replica.doc, await this.buildInitialUpdate(initial))
    }
  }

  async #prepareForOutages(replica: Replica): Promise<void> {
    // Browsers may otherwise evict a site's data, as Safari does after seven days. They are free to
    // decline anyway.
    onNextEdit(replica.doc, () => void globalThis.navigator?.storage?.persist?.().catch(() => {}))

    // `attach()` works offline, when it would be too late to download its code.
    if (replica.members.room === undefined) {
      this.syncInBackground()
      await replica.loadFiles()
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
    const code = await loadCode(() => import('./list/background-sync.ts'), options)

    return new code.BackgroundSync(this)
  })

  /**
   * A room's document starts the background sync only if that has work. Another tab can leave some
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

    const locals = [...this.replicas].map(({ local }) => local)
    const sentKeys = new Set(locals.flatMap(({ copy }) => [...copy.pending].map(({ key }) => key)))
    const uploadingIds = locals.filter((local) => local.hasQueuedFiles).map(({ copy }) => copy.id)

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
async function waitForAdmission(replica: Replica, limits?: CallOptions): Promise<boolean> {
  const { invitation, wantsUndelete } = replica.access
  const { group, acl, slot } = replica.members

  // A group's key changes from time to time, so an unlisted one does not mean that we lack access.
  if (group === undefined ? slot !== undefined : acl.version > 0) {
    return false
  }

  // Undeleting is a write, which cannot succeed without an allowance.
  const finalProblems = [...ACCESS_PROBLEMS, 'unverified', ...(wantsUndelete ? ['quota'] : [])]

  const hasAnswer = () => {
    const { isSynced, hasEnded, problem, refusal } = replica.status

    // A caller without a time limit also waits for the end of a temporary refusal. A replaced
    // identity is refused until the application starts another client, however.
    const isTemporary =
      refusal?.isPermanent === false && refusal.error.reason !== 'identity-replaced'
    const keepsTrying = isTemporary && limits?.timeoutMs === Infinity

    return isSynced || hasEnded || (finalProblems.includes(problem) && !keepsTrying)
  }
  await replica.until('openDocument', hasAnswer, limits)

  const { role, problem, refusal, error } = replica.status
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
