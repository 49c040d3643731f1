// Syncs the documents that the application does not have open.
// protocol/features/documents/background-sync.ts decides when a round runs, and which documents of
// the catalogue it takes. A round uploads their unsent edits, and a refresh also downloads some
// that others may have changed.
//
// The background sync chooses documents by their *check date*, the time when the edge last answered
// this device about them. A successful sync records it by itself. We record it for a document that
// the edge refuses for good, or the background sync would choose that document every time.

import { hasErrorCode, WaypostError } from '../../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../../protocol/core/base/formats/bytes.ts'
import { encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import {
  type BackgroundInput,
  BackgroundSchedule,
  type ClosedDocument,
  planRound,
  type RoundOutcome,
} from '../../../../protocol/features/documents/background-sync.ts'
import {
  BOOKKEEPING_MARK,
  leaseClockMs as clockIncludingSleepMs,
  getEdges,
  wallClockMs,
} from '../../../host/index.ts'
import { Replica } from '../replica.ts'
import {
  type DocumentAccess,
  type DocumentOrigin,
  deriveMemberAccess,
  findRoomAccess,
} from '../vault/access.ts'
import { parseId } from '../vault/document-url.ts'
import type { CatalogueItem } from '../vault/notes.ts'
import type { OpenVaults } from '../vault/open-vaults.ts'
import { FOLDERS } from '../vault/storage-keys.ts'
import type { Vault } from '../vault/vault.ts'
import { withTabLock } from '../vault/with-tab-lock.ts'
import { runSync, syncCatalogue } from './catalogue.ts'

/** Timers stand still while the device sleeps, so we look at the clock at least this often. */
const TIMER_MAX_MS = 300_000

const SYNC_TIMEOUT_MS = 60_000

interface RoundOptions {
  /** True to also check a few copies that are not known to be outdated, for others' changes. */
  readonly isRefresh: boolean
}

/** Any result but `done` means that the document should be retried soon. */
type SyncResult = 'done' | 'failed' | 'storage-failed'

export class BackgroundSync {
  readonly #vaults: OpenVaults
  readonly #schedule = new BackgroundSchedule()
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(vaults: OpenVaults) {
    const { host } = vaults
    this.#vaults = vaults

    // This device stores its changes to the catalogue as `notes`, which the next round applies.
    vaults.notes.onStored(() => this.dispatch({ kind: 'catalogueChanged' }))
    getEdges(host).on('online', (isOnline, hadFailed) => {
      if (isOnline && hadFailed) {
        this.dispatch({ kind: 'online' })
      }
    })

    host.signal.addEventListener('abort', () => clearTimeout(this.#timer))
  }

  /**
   * Passes an input to the schedule, starts the round that it asks for, and sets the next timer.
   */
  dispatch(input: BackgroundInput): void {
    if (this.#vaults.host.signal.aborted) {
      return
    }

    const nowMs = clockIncludingSleepMs()
    for (const round of this.#schedule.receive(input, nowMs)) {
      void this.runRound(round).then((outcome) => this.dispatch({ kind: 'roundEnded', outcome }))
    }

    clearTimeout(this.#timer)

    const { wakeAtMs } = this.#schedule
    if (wakeAtMs !== undefined) {
      const delayMs = Math.min(Math.max(0, wakeAtMs - nowMs), TIMER_MAX_MS)
      this.#timer = setTimeout(() => this.dispatch({ kind: 'wake' }), delayMs)
      // The timer must not keep a Node process alive.
      ;(this.#timer as { unref?: () => void }).unref?.()
    }
  }

  /** Signing out runs a round outside the schedule. A lock makes it wait for a running one. */
  async runRound(round: RoundOptions): Promise<RoundOutcome> {
    try {
      return await syncClosedDocuments(this.#vaults, round)
    } catch (error) {
      this.#vaults.host.report.failure('syncing in the background')(error)
      return hasErrorCode(error, 'not-allowed') ? 'refused' : 'failed'
    }
  }
}

// ---- a round ------------------------------------------------------------------------------------

/** Runs one round, in one tab at a time. Rejects if the edge refuses this client. */
export function syncClosedDocuments(
  vaults: OpenVaults,
  options: RoundOptions,
): Promise<RoundOutcome> {
  // A round may go on after it has lost the lock, which only avoids duplicate work.
  const { host } = vaults
  return withTabLock(host, 'sync', host.signal, () => planAndSync(vaults, options))
}

async function planAndSync(vaults: OpenVaults, { isRefresh }: RoundOptions): Promise<RoundOutcome> {
  const { items, status, hasEdgeAnswered } = await syncCatalogue(vaults, SYNC_TIMEOUT_MS)
  if (status.error?.code === 'not-allowed') {
    throw status.error
  }

  if (!hasEdgeAnswered) {
    return 'failed'
  }

  const strandedIds = await vaults.findStrandedWork()
  const candidates = await describeCandidates(vaults, items, strandedIds)
  const options = { dateMs: wallClockMs(), isRefresh, isDataSaverOn: isDataSaverOn() }
  const { ids, hasBacklog } = planRound(candidates, options)

  const uploadIds = ids.filter((id) => strandedIds.has(id))
  const downloadIds = ids.filter((id) => !strandedIds.has(id))
  let hasFailed = false

  for (const id of [...uploadIds, ...downloadIds]) {
    vaults.host.signal.throwIfAborted()
    const isDownload = !strandedIds.has(id)

    // The user has opened the document since we planned the round, so it syncs by itself.
    if (isDownload && syncsByItself(vaults, id, items.get(id))) {
      continue
    }

    // If storage has failed, further downloads could not be stored either.
    const result = await syncListedDocument(vaults, id, items.get(id) ?? {}, isDownload)
    if (isDownload && result === 'storage-failed') {
      return 'failed'
    }

    hasFailed ||= result !== 'done'
  }

  if (hasFailed) {
    return 'failed'
  }

  return hasBacklog ? 'backlog' : 'done'
}

/** Collects what `planRound` needs to know about each document that it may choose. */
async function describeCandidates(
  vaults: OpenVaults,
  items: ReadonlyMap<string, CatalogueItem>,
  strandedIds: ReadonlySet<string>,
): Promise<ClosedDocument[]> {
  const checkDates = await vaults.listCheckDates()

  // A document that somebody has shared is never downloaded before the user opens it.
  return [...items]
    .filter(([, item]) => !item.isUnopened)
    .filter(([id, item]) => strandedIds.has(id) || !syncsByItself(vaults, id, item))
    .map(([id, { openedAtMs, days: daysOpened, isDeleted }]) => ({
      id,
      openedAtMs,
      days: daysOpened,
      checkedAtMs: checkDates.get(id),
      hasUnsentEdits: strandedIds.has(id),
      isReportedDeleted: isDeleted === true,
    }))
}

/** A room's open feeds do not refresh its document, if the user has ever opened that. */
function syncsByItself(vaults: OpenVaults, id: string, item: CatalogueItem | undefined): boolean {
  return vaults.isOpen(id, { readsLog: item?.schema !== undefined })
}

function isDataSaverOn(): boolean {
  const { connection } = (globalThis.navigator ?? {}) as { connection?: { saveData?: boolean } }
  return connection?.saveData === true
}

// ---- one document -------------------------------------------------------------------------------

/** Never rejects. `item` is the document's entry in the user's list. */
async function syncListedDocument(
  vaults: OpenVaults,
  id: string,
  item: Partial<CatalogueItem>,
  isDownload: boolean,
): Promise<SyncResult> {
  try {
    const access = await deriveAccess(vaults, id, item)
    if (access === undefined) {
      return await giveUp(vaults, id)
    }

    const vault = (await needsLog(vaults, id, item, isDownload))
      ? (await Replica.load(vaults, access, { schema: item.schema })).vault
      : await vaults.load(access)

    const limits = { timeoutMs: SYNC_TIMEOUT_MS, waitsForDownload: true }
    const verdict = await runSync(vaults, vault, limits, async () => {
      if (vault.status.isSynced) {
        await vault.runCall('sending posts', async () => vaults.posts?.send(vault))
      }

      return judgeSync(vault)
    })

    // Learning of a removal or a deletion has started to erase what can no longer be sent.
    await vaults.erasing

    if (vault.local.failure !== undefined) {
      return 'storage-failed'
    }

    return verdict === 'give-up' ? await giveUp(vaults, id) : verdict
  } catch (error) {
    vaults.host.report.failure('syncing in the background')(error)
    return 'failed'
  }
}

/**
 * A room's posts and files are sent without its log, which any writer can make large or slow. We
 * read that only to send edits, or to refresh a document that the user has opened.
 */
async function needsLog(
  { host }: OpenVaults,
  id: string,
  { room, schema }: Partial<CatalogueItem>,
  isDownload: boolean,
): Promise<boolean> {
  if (room === undefined || (isDownload && schema !== undefined)) {
    return true
  }

  const edits = await host.storage.list(`${FOLDERS.pending}${id}/`)
  return edits.some(([key]) => !key.includes(BOOKKEEPING_MARK))
}

/** Resolves to undefined for a room's document to which the user can no longer get a key. */
async function deriveAccess(
  vaults: OpenVaults,
  documentId: string,
  { seed: passwordSeed, room }: DocumentOrigin,
): Promise<DocumentAccess | undefined> {
  const id = parseId(documentId)

  if (room === undefined) {
    return deriveMemberAccess(vaults.host, { id })
  }

  try {
    const access = await findRoomAccess(vaults.host, { name: room }, passwordSeed)
    if (equalBytes(access.id, id)) {
      return access
    }

    const error = new WaypostError('deleted', `the room '${room}' has a new document`)
    await vaults.refusePosts(documentId, error)
    return undefined
  } catch (error) {
    const { code } = error as WaypostError
    if (code === 'not-allowed' || code === 'deleted') {
      return undefined
    }

    throw error
  }
}

function judgeSync({ status, hasNothingToUpload }: Vault): 'done' | 'failed' | 'give-up' {
  const { isSynced, syncProblem, refusal } = status

  // A file that the edge has refused stays in its queue, so the next regular round tries it again.
  if (isSynced && hasNothingToUpload) {
    return 'done'
  }

  const mayPass =
    syncProblem === undefined || syncProblem === 'quota' || refusal?.isPermanent === false
  if (mayPass) {
    return 'failed'
  }

  return syncProblem === 'deleted' ? 'done' : 'give-up'
}

/** Records the check date of a document that cannot be synced, so that others get their turn. */
async function giveUp({ host: { storage, report } }: OpenVaults, id: string): Promise<SyncResult> {
  try {
    await storage.commit(new Map([[FOLDERS.checked + id, encodeCbor([wallClockMs()], 'date')]]))
    return 'done'
  } catch (error) {
    report.failure('syncing in the background')(error)
    return 'storage-failed'
  }
}
