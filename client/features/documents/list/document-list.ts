// Implements the functions of `waypost/documents` that work on the user's list of documents.
// index.ts documents them, and loads this file on demand.
//
// Most calls begin with `forgetRefusal()`. The client does not contact an edge that has refused it,
// but the user may have signed in since.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { SerialQueue } from '../../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../../protocol/core/base/timeouts.ts'
import { type PeerId, peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import type { PostNotice } from '../../../../protocol/features/documents/feeds/notices.ts'
import {
  type BaseWaypost,
  type CallOptions,
  checkOptions,
  getEdges,
  wallClockMs,
  within,
} from '../../../host/index.ts'
import type { ListedDocument, ListListener, ListOptions } from '../api.ts'
import { findAccess } from '../find-access.ts'
import { Sharing } from '../members/sharing.ts'
import { Replica } from '../replica.ts'
import type { DocumentAccess } from '../vault/access.ts'
import { formatUrl, parseId, parseTarget, parseUrl } from '../vault/document-url.ts'
import { reportUncaught } from '../vault/local-vault.ts'
import type { Membership } from '../vault/membership.ts'
import type { CatalogueItem } from '../vault/notes.ts'
import { getOpenVaults, type OpenVaults } from '../vault/open-vaults.ts'
import {
  Catalogue,
  type CatalogueContents,
  deleteShare,
  displayName,
  type ReceivedShare,
  readStoredCatalogue,
  syncCatalogue,
} from './catalogue.ts'

/** How long `listDocuments` waits for changes to the list from the identity's other devices. */
const LIST_WAIT_MS = 3_000

// ---- listing ------------------------------------------------------------------------------------

export async function listDocuments(
  waypost: BaseWaypost,
  options: ListOptions,
): Promise<ListedDocument[]> {
  checkOptions('listDocuments', options, ['deleted', 'timeoutMs', 'signal'])
  const vaults = getOpenVaults(waypost)
  getEdges(vaults.host).forgetRefusal()
  vaults.syncInBackground()

  const edgeWaitMs = Math.min(LIST_WAIT_MS, (options.timeoutMs ?? DEFAULT_TIMEOUT_MS) / 2)
  return within('listDocuments', { ...options, closed: vaults.host.signal }, async () => {
    const contents = await syncCatalogue(vaults, edgeWaitMs)
    return options.deleted ? toDeletedList(contents) : toList(contents)
  })
}

/** Keeps the catalogue connected until `stopped` aborts. */
export async function watchDocuments(
  waypost: BaseWaypost,
  listener: ListListener,
  stopped: AbortSignal,
): Promise<void> {
  const vaults = getOpenVaults(waypost)
  getEdges(vaults.host).forgetRefusal()
  vaults.syncInBackground()

  const signal = AbortSignal.any([vaults.host.signal, stopped])
  const catalogue = await Catalogue.load(vaults)
  const { replica } = catalogue
  const queueUpdate = createListReporter(catalogue, signal, listener)
  let stopWatchingNotes: (() => void) | undefined

  try {
    await vaults.connect(replica.vault, { signal })

    // The list depends on the shares, on the catalogue itself, and on the notes.
    catalogue.onSharesChange = queueUpdate
    replica.doc.on('update', queueUpdate)
    replica.vault.events.add('status', queueUpdate)
    stopWatchingNotes = vaults.notes.onStored(queueUpdate)
    queueUpdate()

    if (!signal.aborted) {
      await new Promise((resolve) => signal.addEventListener('abort', resolve))
    }
  } finally {
    stopWatchingNotes?.()
    await replica.vault.close()
  }
}

/** Returns a function that reads the list again, and calls the listener if anything has changed. */
function createListReporter(catalogue: Catalogue, stopped: AbortSignal, listener: ListListener) {
  const updates = new SerialQueue()
  let lastReportJson: string | undefined

  // After a failure, the last list that could be read is reported again with the error.
  let list: ListedDocument[] = []

  const update = async () => {
    if (stopped.aborted) {
      return
    }

    let { error } = catalogue.replica.vault
    try {
      // Opening a document only stores a note on the device, which must get into the catalogue.
      await catalogue.mergeNotes()
      list = toList(await catalogue.tidyAndList())
    } catch (cause) {
      error = new WaypostError('storage-failed', 'the list of documents could not be read', {
        cause,
      })
    }

    const reportJson = JSON.stringify([list, error?.code])
    if (reportJson !== lastReportJson && !stopped.aborted) {
      lastReportJson = reportJson
      listener(list, error)
    }
  }

  // Changes that arrive while an update is waiting share that update.
  return () => {
    const isAnotherWaiting = updates.size > 1
    if (!isAnotherWaiting) {
      updates.run(update).catch(reportUncaught)
    }
  }
}

/**
 * The shares come first, newest first, and then the other documents, most recently opened first.
 */
function toList({ items, pendingShares, notices }: CatalogueContents): ListedDocument[] {
  const shared = [...pendingShares.values()].reverse().map(describeShare)
  const others = sortVisible(items).map(([id, item]) => describeItem(id, item))

  return [...shared, ...others].map((listed) => withNewestPost(listed, notices.get(listed.id)))
}

function withNewestPost(listed: ListedDocument, notice: PostNotice | undefined): ListedDocument {
  if (notice === undefined) {
    return listed
  }

  const { feed, number, postedAtMs } = notice
  return { ...listed, newestPost: { feed, number, postedAt: new Date(postedAtMs) } }
}

function toDeletedList({ recentlyDeleted }: CatalogueContents): ListedDocument[] {
  return sortVisible(recentlyDeleted).map(([id, item]) => ({
    ...describeItem(id, item),
    deletedAt: new Date(item.deletedAtMs as number), // Without a date, it would not be recent.
  }))
}

function sortVisible(itemsById: ReadonlyMap<string, CatalogueItem>): [string, CatalogueItem][] {
  return [...itemsById]
    .filter(([, item]) => !item.isUnlisted)
    .sort(([, a], [, b]) => b.openedAtMs - a.openedAtMs)
}

function describeShare({ document: id, name, sharedBy }: ReceivedShare): ListedDocument {
  const url = formatUrl({ id: parseId(id) })
  return { id, url, name, sharedBy, bytes: 0, openedAt: undefined }
}

function describeItem(id: string, item: CatalogueItem): ListedDocument {
  // An item lacks the fields of an opening if it only records, for example, a deletion.
  const { room, sharedBy, bytes = 0, openedAtMs } = item

  // When the user's identity is replaced, its pending shares become items that are `isUnopened`.
  const wasOpened = openedAtMs !== undefined && !item.isUnopened
  const listed = {
    id,
    url: formatUrl({ id: parseId(id), room }),
    name: displayName(item) ?? room,
    sharedBy,
    bytes,
    openedAt: wasOpened ? new Date(openedAtMs) : undefined,
  }

  return room === undefined ? listed : { ...listed, room }
}

// ---- dismissing and undeleting ------------------------------------------------------------------

/**
 * Removes an unopened document from the list by deleting its shares. A document that has an item in
 * the catalogue would stay listed regardless, so this throws if this device's copy has one.
 */
export async function dismissDocument(
  waypost: BaseWaypost,
  url: string,
  options: CallOptions,
): Promise<void> {
  checkOptions('dismissDocument', options, ['timeoutMs', 'signal'])

  const id = parseUrl(String(url))?.id
  if (id === undefined) {
    throw new TypeError('dismissDocument: expected the `url` of a listed document')
  }

  const vaults = getOpenVaults(waypost)
  await within('dismissDocument', { ...options, closed: vaults.host.signal }, async () => {
    const { items } = await readStoredCatalogue(vaults)
    const item = items.get(toBase64url(id))
    if (item !== undefined && !item.isUnlisted) {
      throw new WaypostError('not-found', 'this document is not a pending share', {
        hint: 'To take it off the list, open it with `listed: false`.',
      })
    }

    await deleteShare(vaults, toBase64url(id))
  })
}

/** This also succeeds, for any member, if the document is not deleted. So it can be repeated. */
export async function undeleteDocument(
  waypost: BaseWaypost,
  nameOrUrl: string,
  options: CallOptions,
): Promise<void> {
  checkOptions('undeleteDocument', options, ['timeoutMs', 'signal'])

  const target = parseTarget('undeleteDocument', nameOrUrl)
  const vaults = getOpenVaults(waypost)
  getEdges(vaults.host).forgetRefusal()

  await within('undeleteDocument', { ...options, closed: vaults.host.signal }, async (signal) => {
    const { access, origin } = await findAccess(vaults.host, target)
    const members = await undeleteAtEdge(vaults, access, { ...options, signal })

    // Put the document back into this user's own list.
    const listEntry = { isDeleted: false, isRemoved: false, openedAtMs: wallClockMs() }
    vaults.notes.add(access, origin.name ? { ...listEntry, name: origin.name } : listEntry)

    const wasEverDeleted = members.acl.deletionCount > 0
    if (wasEverDeleted && members.role === 'admin') {
      await notifyMembers(vaults, members, origin.name)
    }
  })
}

/** We drop `creation`, which would let the replica create a new, empty document instead. */
async function undeleteAtEdge(
  vaults: OpenVaults,
  { creation: _, ...keys }: DocumentAccess,
  limits: CallOptions = {},
): Promise<Membership> {
  const { vault } = await Replica.load(vaults, { ...keys, wantsUndelete: true })

  try {
    await vaults.connect(vault, limits)

    // A vault is synced only once the edge no longer counts the document as deleted.
    const hasAnswer = () => vault.status.isSynced || vault.status.syncError
    await vault.until('undeleteDocument', hasAnswer, limits)

    if (!vault.status.isSynced) {
      throw vault.status.syncError
    }

    return vault.members
  } catch (error) {
    throw (error as WaypostError).code === 'deleted' ? refusedUndeletionError(vault.members) : error
  } finally {
    await vault.close()
  }
}

function refusedUndeletionError({ role }: Membership): WaypostError {
  if (role !== 'admin') {
    return new WaypostError('not-allowed', 'only an admin can undelete the document', {
      hint: 'Ask an admin to undelete it.',
    })
  }

  return new WaypostError('deleted', 'the edge refused to undelete the document', {
    hint: 'A deletion can be undone for a week, with a token that allows writing.',
  })
}

/**
 * The members' devices have erased their copies, so the document reaches them as a new share. If
 * that fails for some, we notify the rest and then reject, so that the call gets repeated.
 */
async function notifyMembers(
  vaults: OpenVaults,
  { id, acl }: Membership,
  name: string | undefined,
): Promise<void> {
  // Shares go from one user to another, so a client without a login cannot send any.
  if (vaults.host.waypost.userId === undefined) {
    return
  }

  const sharing = new Sharing(vaults, id, name)
  const failures: unknown[] = []

  for (const member of acl.members) {
    await notifyMember(sharing, peerIdText(member.id)).catch((error) => {
      vaults.host.report.failure('sharing an undeleted document')(error)
      failures.push(error)
    })
  }

  if (failures.length > 0) {
    throw failures[0]
  }
}

/** A member who is not a logged-in user has no list, and must reopen the document's URL. */
async function notifyMember(sharing: Sharing, peerId: PeerId): Promise<void> {
  const userId = await sharing.users.findUserId(peerId)
  if (userId === undefined) {
    return
  }

  const share = await sharing.prepareShare(await sharing.findUser(userId))
  await share.send()
}
