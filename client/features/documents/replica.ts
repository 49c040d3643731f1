// Syncs a local document with the edge and with peers. A replica is the reader of its vault's log
// (vault.ts): it applies the entries that arrive, and supplies the edits and checkpoints that
// leave. The application reaches one through its handles, while the catalogue and the background
// sync use theirs directly.

import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { lazy, withDeadline } from '../../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { isInNextEntry } from '../../../protocol/features/documents/append-schedule.ts'
import type { LogPage } from '../../../protocol/features/documents/frames.ts'
import { SyncFailure } from '../../../protocol/features/documents/problems.ts'
import type { LogRow, SyncStatus } from '../../../protocol/features/documents/sync-types.ts'
import { type CallOptions, type FeatureHost, loadCode, nowMs } from '../../host/index.ts'
import { LocalDocument } from './local-document.ts'
import { LiveFrames } from './peers/live-frames.ts'
import { DocumentPresence } from './peers/presence.ts'
import { Coverage } from './storage/coverage.ts'
import { mergeOldest, readStoredContent } from './storage/stored-copy.ts'
import type { DocumentAccess } from './vault/access.ts'
import type { VaultStore } from './vault/local-vault.ts'
import { Membership } from './vault/membership.ts'
import { type LogJobs, type LogReader, Vault, type VaultParts } from './vault/vault.ts'
import { type Doc, isWellFormed, mergeLog, wouldDamageDoc } from './yjs.ts'

/** How long closing waits for the edge to store edits that are safe on this device. */
const SHORT_WAIT_MS = 1_000

/** How much longer it waits for edits that exist only in memory, or for a checkpoint. */
const LONG_WAIT_MS = 9_000

export interface ReplicaOptions {
  /** The version of the application's data model. Default: 0. */
  readonly schema?: number | undefined

  /** Set if the application has opened the document. Otherwise nobody sees us there. */
  readonly presence?: DocumentPresence
}

export class Replica implements LogReader {
  readonly vault: Vault
  readonly doc: Doc
  readonly content: LocalDocument
  readonly live: LiveFrames
  readonly schema: number

  /** False if only the catalogue or the background sync uses us, so the user cannot have edited. */
  readonly isOpenedByApplication: boolean

  /** The edits that each call of `sync()` waits for. */
  readonly #awaitedEdits = new Set<Coverage>()

  #knownStatus: SyncStatus | undefined

  /** Loads a document from this device, without connecting it. The caller must close its vault. */
  static async load(
    vaults: { readonly host: FeatureHost; createStore(id: string): VaultStore },
    access: DocumentAccess,
    options: ReplicaOptions = {},
    local = new LocalDocument(),
  ): Promise<Replica> {
    const { host } = vaults
    const id = toBase64url(access.id)
    const store = vaults.createStore(id)
    const members = new Membership(host.suite, access, local.vault.save)

    // A page may have loaded the copy before its client started.
    const isLoaded = local.vault.store !== undefined
    local.vault.store = store

    const [content] = await Promise.all([
      isLoaded ? undefined : readStoredContent(store, id),
      members.load(store.storage, access.creation),
    ])

    // The catalogue only lists other documents, so its edits are not worth delaying a sign-out.
    local.role = members.role
    if (content !== undefined) {
      local.load(store, content, access.isCatalogue)
    }

    return new Replica({ host, access, members }, local, options)
  }

  private constructor(
    parts: Omit<VaultParts, 'local' | 'reader'>,
    local: LocalDocument,
    { schema = 0, presence }: ReplicaOptions,
  ) {
    this.doc = local.doc
    this.content = local
    this.schema = schema
    this.isOpenedByApplication = presence !== undefined
    this.vault = new Vault({ ...parts, local: local.vault, reader: this })
    this.live = new LiveFrames(this.vault, local, presence ?? new DocumentPresence())

    this.vault.watchStatus(() => this.#followStatus())

    local.shareEdit = (update) => {
      this.vault.dispatch({ kind: 'edited' })
      return this.live.shareEdit(update)
    }
  }

  #followStatus(): void {
    const { status, members } = this.vault
    const before = this.#knownStatus
    this.#knownStatus = status
    this.content.role = members.role

    if (status.isSynced && !before?.isSynced) {
      this.content.copy.markComplete()
    }
    if (before?.hasAclConflict && !status.hasAclConflict) {
      this.live.peers?.greetLinkedPeers()
    }
  }

  /** Resolves to the builder of ACL entries, which a room's document never needs. */
  readonly loadAclChanges = lazy(async () => {
    const { AclChanges } = await loadCode(() => import('./vault/acl-changes.ts'))
    const { copy } = this.content

    // A removal does not retain entries that would damage a Y.Doc, so that new devices ignore them.
    return new AclChanges(this.vault.members, () => {
      copy.dropHarmful()
      return copy.rows.filter(({ update }) => update.length > 0)
    })
  })

  // ---- the machine's jobs -----------------------------------------------------------------------

  readonly jobs: LogJobs = {
    readContent: (page) => this.#readContent(page),

    // This order keeps the updates that would damage a Y.Doc from becoming pending.
    forgetLog: () => {
      this.content.copy.dropHarmful()
      this.#replaceRows(Infinity)
    },

    buildChange: async (change) => {
      // The machine tries again, and meanwhile this is the vault's `connectionError`.
      const changes = await this.loadAclChanges().catch((error) => {
        throw new SyncFailure(undefined, { error, isPermanent: false })
      })

      return changes[change]()
    },

    mergeEdits: () => {
      const edits = [...this.content.copy.pending].filter(isInNextEntry)
      return mergeOldest(edits, this.content.encodeUnloggedContent())
    },

    appendEdit: (update) => this.vault.log.appendEdit(update, this.schema),
    startCheckpoint: (schema) => this.#startCheckpoint(schema),
  }

  async #readContent(page: LogPage): Promise<number> {
    const { copy } = this.content
    const opened = await this.vault.log.openPage(page, copy.rows, { merge: mergeLog })

    // Accepting a checkpoint deletes the updates that it contains, so finding out only afterwards
    // that it damages a Y.Doc would lose them. We therefore try it on a scratch Y.Doc first.
    const hasContentToLose = copy.rows.length + copy.pending.size > 0
    const isUsableCheckpoint = (update: Uint8Array) =>
      opened.isOwnCheckpoint ||
      (isWellFormed(update) && !(hasContentToLose && wouldDamageDoc([update])))

    const checkpoint = opened.checkpoint && emptyUnless(opened.checkpoint, isUsableCheckpoint)
    const edits = opened.edits.map((row) => emptyUnless(row, isWellFormed))

    const lastReplacedSeq = page.isRestart ? Infinity : checkpoint?.seq
    const omittedBytes =
      lastReplacedSeq === undefined ? 0 : this.#replaceRows(lastReplacedSeq, checkpoint)
    copy.addRows(edits)

    const rows = checkpoint ? [checkpoint, ...edits] : edits
    this.live.apply(
      rows.map(({ update }) => update),
      'edge',
    )

    return checkpoint ? omittedBytes : 0
  }

  /** The edits that the log loses are pending again, so calls of `sync()` wait for them too. */
  #replaceRows(lastSeq: number, checkpoint?: LogRow): number {
    const omittedBytes = this.content.copy.replaceRows(lastSeq, checkpoint)
    this.#awaitedEdits.forEach(this.#addPendingEditsTo)

    return omittedBytes
  }

  readonly #addPendingEditsTo = (edits: Coverage): void => {
    for (const { coverage, isOwn } of this.content.copy.pending) {
      // A reader could wait for ever for others' edits, because it cannot append them itself.
      if (isOwn || this.vault.members.role !== 'read') {
        edits.add(coverage)
      }
    }
  }

  /**
   * We merge the stored rows rather than encode the open Y.Doc, which may hold edits that are not
   * in the log, and deleted content that is kept for undo.
   */
  async #startCheckpoint(schema: number): Promise<boolean> {
    const { copy } = this.content
    const connection = this.vault.log
    const merge = () => mergeLog(copy.rows.map((row) => row.update))

    let update = merge()
    if (update === undefined) {
      copy.dropHarmful()
      update = merge()
    }

    const upload = update && (await connection.sealCheckpoint(update, copy.position, schema))
    if (upload === undefined) {
      return false
    }

    // It rejects only if the connection ends, and the machine then forgets the upload by itself.
    connection.append(upload, { isWanted: () => this.vault.machine.wantsCheckpoint }).then(
      (result) => this.vault.dispatch({ kind: 'checkpointEnded', result }),
      () => {},
    )

    return true
  }

  // ---- calls ------------------------------------------------------------------------------------

  /** Like `syncEdits`, but also waits for the files that are queued on this device. */
  sync(options?: CallOptions): Promise<void> {
    const { vault } = this

    return vault.sync(options, async (signal) => {
      await this.#waitUntilLogged(signal)
      if (vault.local.hasQueuedFiles) {
        await (await vault.loadFiles()).flush(signal)
      }
    })
  }

  /**
   * Resolves once we have read what the edge has now, and have found our edits so far in the log.
   */
  syncEdits(options?: CallOptions): Promise<void> {
    return this.vault.sync(options, (signal) => this.#waitUntilLogged(signal))
  }

  async #waitUntilLogged(signal: AbortSignal): Promise<void> {
    // The caller may be a Yjs observer, which runs before Yjs reports the edit to us.
    await Promise.resolve()

    const { copy, vault } = this.content
    const edits = new Coverage()
    this.#addPendingEditsTo(edits)
    this.#awaitedEdits.add(edits)

    // Searching the log is expensive, and needless if nothing is pending. The exception is a frozen
    // copy, which has dropped its pending edits unsent.
    const areEditsLogged = () =>
      (copy.pending.size === 0 && !vault.isFrozen) || copy.coverage.contains(edits)

    await this.vault.catchUp(signal, areEditsLogged).finally(() => this.#awaitedEdits.delete(edits))
  }

  // ---- closing ----------------------------------------------------------------------------------

  /** Tries to save the remaining edits. Once the vault has closed, see `content.hasEditsAtRisk`. */
  async beforeClose(): Promise<void> {
    await this.#saveBeforeClosing()

    this.content.detach()
    await withDeadline(this.live.close(), LONG_WAIT_MS, () => {})
  }

  /** The more there is to lose, the longer this waits. */
  async #saveBeforeClosing(): Promise<void> {
    const { content } = this

    // We wait for the edge only if it is connected, or if the user has the document open and no
    // attempt to connect has failed.
    const isStillConnecting = this.isOpenedByApplication && this.vault.connectionError === undefined
    await Promise.all([
      this.vault.status.isSynced || isStillConnecting ? this.#trySending(SHORT_WAIT_MS) : undefined,
      withDeadline(content.vault.commit(), SHORT_WAIT_MS, () => {}),
    ])

    // A client that was closed by an error, such as a sign-out, has lost its access to the edge.
    if (this.vault.host.error !== undefined) {
      return
    }

    // If closing cancelled the upload of a checkpoint, a document whose writers only open it
    // briefly would never be compacted.
    const deadlineMs = nowMs() + LONG_WAIT_MS
    const compacted = Promise.withResolvers<void>()
    const stopChecking = this.vault.watchStatus(
      () => this.vault.status.isCompacting || compacted.resolve(),
    )
    await withDeadline(compacted.promise, LONG_WAIT_MS, () => {}).finally(stopChecking)

    if (this.isOpenedByApplication && content.hasEditsAtRisk) {
      await this.#trySending(Math.max(1, deadlineMs - nowMs()))
    }
  }

  /** Tries to send what the edge lacks, including the edits that the user makes in the meantime. */
  async #trySending(timeoutMs: number): Promise<void> {
    if (this.content.copy.pending.size === 0 && !this.vault.status.isChangingAcl) {
      return
    }

    const sendEdits = async (signal: AbortSignal) => {
      do {
        await this.#waitUntilLogged(signal)
      } while (this.content.hasUnsentEdits)
    }

    // The status keeps the reason of a failure, and the owner reports it if edits are at risk.
    await this.vault.sync({ timeoutMs }, sendEdits).catch(() => {})
  }
}

function emptyUnless(row: LogRow, isUsable: (update: Uint8Array) => boolean): LogRow {
  return isUsable(row.update) ? row : { ...row, update: NO_BYTES }
}
