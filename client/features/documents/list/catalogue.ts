// Loads, updates and syncs the catalogue. Being a document, it reaches the identity's other
// devices.
//
// It is updated from two sources: the notes of this device, and the shares that the edge delivers
// on its socket. A shared document is listed, but not downloaded until the user opens it, so other
// users cannot use up this device's storage or bandwidth. A share is spent once its document has
// been opened or deleted. We then keep its name and its sender, and delete the share.
//
// An item stays in the catalogue when the user loses its document, and is then one or more of:
//
//   removed  the user is no longer a member
//   deleted  one of the user's devices has reported that an admin deleted the document
//   erased   it is deleted, and this device has no copy of it

import { hasErrorCode, WaypostError } from '../../../../protocol/core/base/errors.ts'
import { encode, tryDecode } from '../../../../protocol/core/base/formats/basic-codecs.ts'
import { equalBytes } from '../../../../protocol/core/base/formats/bytes.ts'
import { decodeCbor, encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { lazy } from '../../../../protocol/core/base/promises.ts'
import { open } from '../../../../protocol/core/crypto/hpke.ts'
import { HISTORY_DAYS } from '../../../../protocol/features/documents/background-sync.ts'
import { NOTICES, type PostNotice } from '../../../../protocol/features/documents/feeds/notices.ts'
import { UNDELETE_PERIOD_MS } from '../../../../protocol/features/documents/limits.ts'
import {
  SHARE,
  type Share,
  shareContext,
  shareKey,
} from '../../../../protocol/features/documents/shares.ts'
import type { SyncStatus } from '../../../../protocol/features/documents/sync-types.ts'
import { getReplacement, loadCode, wallClockMs } from '../../../host/index.ts'
import { deriveSealingKeyPair, requestDirectory } from '../../users/index.ts'
import { Replica } from '../replica.ts'
import { type DocumentOrigin, derivePrivateAccess, hasCopy } from '../vault/access.ts'
import type { CatalogueItem, CatalogueNote } from '../vault/notes.ts'
import type { OpenVaults } from '../vault/open-vaults.ts'
import { FOLDERS } from '../vault/storage-keys.ts'
import type { Vault } from '../vault/vault.ts'
import type { Doc, YMap } from '../yjs.ts'

/** Where the decrypted shares and the notices of posts are stored, to be listed offline too. */
const SHARES_KEY = 'shares'
const NOTICES_KEY = 'notices'

export interface ReceivedShare {
  readonly document: string
  readonly name?: string
  readonly sharedBy: string
  readonly atMs: number
}

/** The maps are keyed by document id. */
interface DocumentListing {
  /** The documents that the user still has. */
  readonly items: Map<string, CatalogueItem>
  /** The first share of each document that the user has yet to open. */
  readonly pendingShares: ReadonlyMap<string, ReceivedShare>
  /** The shares of documents that the user has opened, or that have been deleted since. */
  readonly spentShares: readonly ReceivedShare[]
  /** The documents that are reported as deleted, and of which this device has no copy. */
  readonly erasedIds: ReadonlySet<string>
  /** Those of the erased documents that an admin may still be able to undelete. */
  readonly recentlyDeleted: ReadonlyMap<string, CatalogueItem>
  /** The names of the documents that the user opens by name. */
  readonly namesById: ReadonlyMap<string, string | undefined>
}

export interface CatalogueContents extends DocumentListing {
  readonly notices: ReadonlyMap<string, PostNotice>
  /** True once the catalogue of the identity that this one has replaced has been copied into it. */
  readonly isInherited: boolean
  readonly status: SyncStatus
  /** True if the catalogue is downloaded, or if we know why it cannot be. */
  readonly hasEdgeAnswered: boolean
}

// ---- the layout ---------------------------------------------------------------------------------

export function getItems(catalogue: Doc): YMap<CatalogueItem> {
  return catalogue.getMap('documents')
}

/**
 * These details fill in what an item lacks. They have a map of their own, so that another device's
 * concurrent change to the item cannot overwrite them.
 */
export function getShareDetails(catalogue: Doc): YMap<Pick<CatalogueItem, 'name' | 'sharedBy'>> {
  return catalogue.getMap('origins')
}

/**
 * A user who replaces their identity gets a new catalogue. Returns true once a device has copied
 * the old one into it.
 */
export function isInherited(catalogue: Doc): boolean {
  return catalogue.getMap('flags').has('isInherited')
}

export function markInherited(catalogue: Doc): void {
  catalogue.getMap('flags').set('isInherited', true)
}

export function displayName({ name, invitedTo }: DocumentOrigin): string | undefined {
  return name ?? invitedTo
}

/** True for a document that the user opens by its name alone. */
export function isOpenedByName({ name, sharedBy, isRemoved }: CatalogueItem): boolean {
  return name !== undefined && sharedBy === undefined && !isRemoved
}

// ---- reading and syncing ------------------------------------------------------------------------

/** Resolves to this device's copy of the catalogue, without contacting the edge. */
export async function readStoredCatalogue(vaults: OpenVaults): Promise<CatalogueContents> {
  const catalogue = await loadWithNotes(vaults)
  return catalogue.tidyAndList().finally(() => catalogue.replica.vault.close())
}

/** Syncs the catalogue, for at most `timeoutMs`, and resolves to its contents. */
export async function syncCatalogue(
  vaults: OpenVaults,
  timeoutMs: number,
): Promise<CatalogueContents> {
  // A temporary identity has no other devices.
  if (!vaults.host.self.isPersistent) {
    return readStoredCatalogue(vaults)
  }

  const catalogue = await loadWithNotes(vaults)
  return runSync(vaults, catalogue.replica.vault, { timeoutMs }, () => catalogue.tidyAndList())
}

async function loadWithNotes(vaults: OpenVaults): Promise<Catalogue> {
  const catalogue = await Catalogue.load(vaults)

  try {
    await catalogue.mergeNotes()
    return catalogue
  } catch (error) {
    await catalogue.replica.vault.close()
    throw error
  }
}

export function notSyncedError(cause?: WaypostError): WaypostError {
  const problem = "the user's list of documents could not be synced"
  return cause ?? new WaypostError('edge-unreachable', problem)
}

/** Returns the name under which a document is listed, or an empty string. */
export function listedName({ items }: CatalogueContents, id: string): string {
  return displayName(items.get(id) ?? {}) ?? ''
}

/**
 * Given another peer as `recipient`, withdraws the share that this user has sent to it. Without
 * one, deletes all shares of the document that this identity has received.
 */
export async function deleteShare(
  { host, edge }: OpenVaults,
  document: string,
  recipient = host.self.id,
) {
  const path = `v1/documents/${document}/shares/${recipient}`
  await requestDirectory(edge, path, { method: 'DELETE' })
}

export class Catalogue {
  readonly replica: Replica
  /** Called when a share or a notice arrives, or a share is deleted. */
  onSharesChange = (): void => {}

  readonly #vaults: OpenVaults
  readonly #sharesByKey = new Map<string, Share>()
  readonly #noticesById = new Map<string, PostNotice>()
  /** The shares that we have asked the edge to delete, so that we ask only once. */
  readonly #requestedDeletions = new Set<string>()

  static async load(vaults: OpenVaults): Promise<Catalogue> {
    const access = await derivePrivateAccess(vaults.host, 'catalogue')
    return new Catalogue(vaults, await Replica.load(vaults, access))
  }

  private constructor(vaults: OpenVaults, replica: Replica) {
    this.#vaults = vaults
    this.replica = replica

    // Each connection sends all shares and notices again.
    replica.vault.events.add('connecting', () => {
      this.#sharesByKey.clear()
      this.#noticesById.clear()
    })

    replica.vault.events.add('frame', ({ kind, payload }) => {
      if (kind === 'share') {
        this.#receiveShare(payload)
      } else if (kind === 'notices') {
        this.#receiveNotices(payload)
      }
    })
  }

  /** Moves this device's notes into the catalogue. */
  async mergeNotes(): Promise<void> {
    const { storage } = this.#vaults.host
    const { local } = this.replica.vault
    const items = getItems(this.replica.doc)
    const notes = await storage.list(FOLDERS.opened)

    // Each item is written once, however many notes it has, to keep the catalogue's log short.
    const changedItems = new Map<string, CatalogueItem>()
    for (const [key, bytes] of notes) {
      const [_folder, id = '', day] = key.split('/')
      const note = decodeCbor(bytes)[0] as CatalogueNote
      changedItems.set(id, applyNote(changedItems.get(id) ?? items.get(id), note, Number(day)))
    }

    for (const [id, item] of changedItems) {
      items.set(id, item)
    }

    // The notes may be deleted only once the catalogue that contains them is on disk.
    await local.commit()

    if (local.isStored && notes.length > 0) {
      await storage.commit(new Map(notes.map(([key]) => [key, undefined])))
    }
  }

  /** Brings the catalogue in line with the shares, deletes the spent ones, and lists it. */
  async tidyAndList(): Promise<CatalogueContents> {
    const { replica } = this
    const { doc } = replica
    const { host } = this.#vaults

    // If this identity has replaced another, it takes over that one's list.
    if (
      replica.vault.status.isSynced &&
      (isInherited(doc) || getReplacement(host).former.length > 0)
    ) {
      const { inherit } = await loadCode(() => import('./inheritance.ts'))
      await inherit(this.#vaults, replica)
    }

    const [shares, notices] = await Promise.all([this.#readShares(), this.#readNotices()])
    const allItems = new Map(getItems(doc))
    const erasedIds = await this.#findErasedIds(allItems)
    const listing = buildListing(allItems, shares, erasedIds)

    // We delete a share only when the edge has the item and the details that replace it. Details
    // that we copy below are not at the edge yet, so their share waits for a later call.
    if (replica.vault.status.isSynced && replica.content.saved === 'edge') {
      this.#deleteSpentShares(listing)
    }

    this.#copyShareDetails(listing)

    // A document's share fills in a missing name or sender.
    const details = getShareDetails(doc)
    const items = new Map(
      [...listing.items].map(([id, item]) => [id, { ...details.get(id), ...item }]),
    )

    const { status } = replica.vault
    const hasEdgeAnswered = status.isSynced || status.problem !== undefined
    return { ...listing, items, notices, isInherited: isInherited(doc), status, hasEdgeAnswered }
  }

  /** Finds the documents that are reported as deleted, and of which this device has no copy. */
  async #findErasedIds(items: ReadonlyMap<string, CatalogueItem>): Promise<Set<string>> {
    const erasedIds = new Set<string>()
    for (const [id, { isDeleted }] of items) {
      if (isDeleted && !(await hasCopy(this.#vaults.host, id))) {
        erasedIds.add(id)
      }
    }

    return erasedIds
  }

  #receiveShare(payload: Uint8Array): void {
    const share = tryDecode(SHARE, payload)
    if (share === undefined) {
      return
    }

    // The edge announces a deletion as a share without content.
    if (share.sealed.length > 0) {
      this.#sharesByKey.set(shareKey(share), share)
    } else {
      this.#sharesByKey.delete(shareKey(share))
    }

    this.onSharesChange()
  }

  #receiveNotices(payload: Uint8Array): void {
    for (const notice of tryDecode(NOTICES, payload) ?? []) {
      this.#noticesById.set(notice.document, notice)
    }

    this.onSharesChange()
  }

  /** Like the shares, these are the stored ones until the socket has delivered all of them. */
  async #readNotices(): Promise<Map<string, PostNotice>> {
    const { storage } = this.#vaults.host
    const received = this.replica.vault.status.isSynced
      ? [...this.#noticesById.values()]
      : undefined
    const stored = (await storage.get(NOTICES_KEY)) ?? encode(NOTICES, [])

    const bytes = received ? encode(NOTICES, received) : stored
    if (!equalBytes(bytes, stored)) {
      await storage.commit(new Map([[NOTICES_KEY, bytes]]))
    }

    return new Map(tryDecode(NOTICES, bytes)?.map((notice) => [notice.document, notice]))
  }

  /**
   * Resolves to the shares, oldest first. Once the catalogue is synced, the socket has delivered
   * all of them, so we decrypt their names and update the stored list. Until then, we return that
   * list.
   */
  async #readShares(): Promise<ReceivedShare[]> {
    const { isSynced } = this.replica.vault.status
    const { storage, suite } = this.#vaults.host
    const encryptedShares = [...this.#sharesByKey.values()].sort((a, b) => a.atMs - b.atMs)
    const bytes = await storage.get(SHARES_KEY)
    const stored = bytes ? (decodeCbor(bytes) as ReceivedShare[]) : []

    if (!isSynced) {
      return stored
    }

    const keys = lazy(() => deriveSealingKeyPair(this.#vaults.host))
    const shares: ReceivedShare[] = []

    for (const { document, sender, atMs, sealed } of encryptedShares) {
      const alreadyDecrypted = stored.find(
        (share) => share.document === document && share.atMs === atMs && share.sharedBy === sender,
      )
      if (alreadyDecrypted !== undefined) {
        shares.push(alreadyDecrypted)
        continue
      }

      // A share that does not decrypt is listed without a name, so that the user can dismiss it.
      const name = await open(suite, await keys(), sealed, shareContext(document))
      const share = { document, sharedBy: sender, atMs }
      shares.push(name?.length ? { ...share, name: new TextDecoder().decode(name) } : share)
    }

    // The loop has reused the objects in `stored`, so any other object is a new share.
    const hasNewShare = shares.some((share) => !stored.includes(share))
    if (hasNewShare || shares.length !== stored.length) {
      await storage.commit(new Map([[SHARES_KEY, encodeCbor(shares, 'shares')]]))
    }

    return shares
  }

  /** True if the user has opened a document, but only its share knows its name and its sender. */
  #needsShareDetails({ items }: DocumentListing, id: string): boolean {
    const item = items.get(id)
    const isNameless = item !== undefined && item.name === undefined
    return isNameless && !getShareDetails(this.replica.doc).has(id)
  }

  #copyShareDetails(listing: DocumentListing): void {
    for (const { document: id, atMs: _, ...details } of listing.spentShares) {
      if (this.#needsShareDetails(listing, id)) {
        getShareDetails(this.replica.doc).set(id, details)
      }
    }
  }

  /** If a deletion fails, the next sync of the catalogue tries again. */
  #deleteSpentShares(listing: DocumentListing): void {
    const { report } = this.#vaults.host

    for (const { document: id, atMs } of listing.spentShares) {
      const shareId = `${id}${atMs}`
      if (this.#needsShareDetails(listing, id) || this.#requestedDeletions.has(shareId)) {
        continue
      }

      this.#requestedDeletions.add(shareId)
      deleteShare(this.#vaults, id).catch(report.failure('deleting a share'))
    }
  }
}

function applyNote(
  oldItem: CatalogueItem | undefined,
  note: CatalogueNote,
  day: number,
): CatalogueItem {
  const days = [...new Set([...(oldItem?.days ?? []), day])]
    .sort((a, b) => a - b)
    .slice(-HISTORY_DAYS)
  const item = { ...oldItem, ...note, days } as CatalogueItem

  // Each attempt to open a deleted document reports the deletion again. We keep the first date.
  const deletedAtMs = oldItem?.isDeleted ? oldItem.deletedAtMs : undefined
  return deletedAtMs === undefined ? item : { ...item, deletedAtMs }
}

// ---- what it lists ------------------------------------------------------------------------------

/** `shares` are oldest first. */
function buildListing(
  allItems: ReadonlyMap<string, CatalogueItem>,
  shares: readonly ReceivedShare[],
  erasedIds: ReadonlySet<string>,
): DocumentListing {
  const items = new Map<string, CatalogueItem>()
  const erasedItems = new Map<string, CatalogueItem>()
  const namesById = new Map<string, string | undefined>()

  for (const [id, item] of allItems) {
    // A report of a deletion is no proof. The document stays listed and keeps syncing, until we
    // have verified the deletion and erased our copy.
    const staysListed = item.isDeleted || !item.isRemoved

    if (erasedIds.has(id)) {
      erasedItems.set(id, item)
    } else if (staysListed) {
      items.set(id, item)
    }

    if (isOpenedByName(item)) {
      namesById.set(id, item.name)
    }
  }

  const pendingShares = new Map<string, ReceivedShare>()
  const spentShares: ReceivedShare[] = []

  for (const share of shares) {
    const id = share.document

    // A share that is newer than a deletion shows that the document has been undeleted. If there
    // was no deletion, every share counts as newer.
    const deletedAtMs = erasedItems.get(id)?.deletedAtMs ?? 0
    const isPending = !items.has(id) && share.atMs > deletedAtMs

    if (!isPending) {
      spentShares.push(share)
    } else if (!pendingShares.has(id)) {
      pendingShares.set(id, share)
    }
  }

  // An erased document with a pending share has already been undeleted.
  const recentlyDeleted = new Map(
    [...erasedItems].filter(([id, item]) => !pendingShares.has(id) && mayUndelete(item)),
  )

  return { items, pendingShares, spentShares, erasedIds, recentlyDeleted, namesById }
}

function mayUndelete({ deletedAtMs = 0, isRemoved }: CatalogueItem): boolean {
  return !isRemoved && wallClockMs() < deletedAtMs + UNDELETE_PERIOD_MS
}

// ---- syncing a document that the application has not opened -------------------------------------

interface SyncLimits {
  readonly timeoutMs: number
  /**
   * Renews the timeout for as long as content keeps arriving. Otherwise the next attempt would have
   * to download a large snapshot from its beginning again.
   */
  readonly waitsForDownload?: boolean
}

/**
 * Keeps a vault connected until it is fully synced, cannot sync, or the time is up. It then calls
 * `inspect`, and closes the vault.
 */
export async function runSync<Result>(
  vaults: OpenVaults,
  vault: Vault,
  limits: SyncLimits,
  inspect: () => Promise<Result>,
): Promise<Result> {
  try {
    await vaults.connect(vault, { timeoutMs: limits.timeoutMs })
    await waitUntilDone(vault, limits)
  } catch (error) {
    // The next background sync tries again.
    vaults.host.report.failure('syncing in the background')(error)
  }

  return inspect().finally(() => vault.close())
}

/** Rejects after the timeout, unless `waitsForDownload` or the upload of a file renews it. */
async function waitUntilDone(
  vault: Vault,
  { timeoutMs, waitsForDownload }: SyncLimits,
): Promise<void> {
  const getProgress = () => vault.connection?.progress ?? 0
  const isDone = () => vault.status.syncError || (vault.status.isSynced && vault.hasNothingToUpload)

  for (;;) {
    const progressBefore = getProgress()

    try {
      return await vault.until('sync', isDone, { timeoutMs })
    } catch (error) {
      const isTimeout = hasErrorCode(error, 'timeout')
      const isDownloading = !vault.status.isSynced && getProgress() > progressBefore
      const isProgressing = (waitsForDownload && isDownloading) || vault.files?.isUploading
      if (!isTimeout || !isProgressing) {
        throw error
      }
    }
  }
}
