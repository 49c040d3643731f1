// Moves all of a user's documents when the user's identity is replaced, for example because its key
// was stolen. Each must make the new identity a member instead of the old one, and then rotate its
// keys, which the old identity knows.
//
// The new identity has a catalogue of its own, and copies the old one into it. We change the old
// catalogue before that, by adding notes.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import type { DocumentProblem } from '../../../../protocol/features/documents/problems.ts'
import { type BaseWaypost, type OpenIdentity, wallClockMs, within } from '../../../host/index.ts'
import type { PreparedMove } from '../../users/index.ts'
import { Replica } from '../replica.ts'
import { deriveMemberKeys } from '../vault/access.ts'
import { formatUrl, parseId } from '../vault/document-url.ts'
import { getOpenVaults, type OpenVaults } from '../vault/open-vaults.ts'
import type { Vault } from '../vault/vault.ts'
import { type CatalogueContents, notSyncedError, syncCatalogue } from './catalogue.ts'

const CATALOGUE_TIMEOUT_MS = 30_000
/** Inheriting the catalogue takes two syncs, and one more makes up for a failed one. */
const INHERITING_SYNCS_MAX = 3
const MOVE_TIMEOUT_MS = 30_000
const PARALLEL_DOCUMENTS = 8

/** If a document's sync ends with one of these, it will not accept the move later either. */
const FINAL_PROBLEMS: readonly (DocumentProblem | undefined)[] = [
  'removed',
  'deleted',
  'refused',
  'unverified',
  'too-large',
  'internal',
]

interface DocumentToMove {
  readonly id: string
  /** The version of the application's data model. */
  readonly schema: number
  /** True if somebody has shared the document with the user, who has never opened it. */
  readonly isUnopened: boolean
}

type MoveOutcome =
  | 'moved'
  /** The document has moved, but still uses keys that the old identity knows. */
  | 'unrotated'
  /** It can never move, for example because the user has been removed. */
  | 'lost'

export async function moveDocuments(
  waypost: BaseWaypost,
  newIdentity: OpenIdentity,
): Promise<PreparedMove> {
  const vaults = getOpenVaults(waypost)
  const catalogue = await syncCatalogue(vaults, CATALOGUE_TIMEOUT_MS)

  // We need an answer from the edge, but a refusal will do. If the old key was stolen, the thief
  // may have locked us out of the catalogue, and we then go on with this device's copy.
  if (!catalogue.hasEdgeAnswered) {
    throw notSyncedError()
  }

  const stack = stackDocumentsToMove(catalogue)
  const { lost, unrotated } = await moveInParallel(vaults, stack, newIdentity)
  giveUpOldDeletions(vaults, catalogue)
  keepPendingShares(vaults, catalogue, lost)

  const toUrls = (ids: Set<string>) => [...ids].map((id) => formatUrl({ id: parseId(id) }))
  return { lost: toUrls(lost), unrotated: toUrls(unrotated), finish: inheritCatalogue }
}

/** The caller runs this last, with a client of the new identity. */
async function inheritCatalogue(newClient: BaseWaypost): Promise<void> {
  const vaults = getOpenVaults(newClient)

  // The first sync that succeeds copies the old catalogue (inheritance.ts). The next uploads that.
  for (let syncs = 1; ; syncs++) {
    const { status, isInherited } = await syncCatalogue(vaults, CATALOGUE_TIMEOUT_MS)
    if (isInherited && status.saved === 'edge') {
      return
    }

    if (syncs === INHERITING_SYNCS_MAX) {
      throw notSyncedError(status.error)
    }
  }
}

/** Returns the documents that have to move. The workers take them from the end of the array. */
function stackDocumentsToMove(catalogue: CatalogueContents): DocumentToMove[] {
  const { items, recentlyDeleted, pendingShares } = catalogue

  // A room's document need not move, because its keys do not depend on the identity. An item is
  // unopened if it was a pending share at an earlier replacement.
  const listed = [...items, ...recentlyDeleted]
    .filter(([, { room }]) => room === undefined)
    .map(([id, { schema = 0, isUnopened = false }]) => ({ id, schema, isUnopened }))
  const shares = [...pendingShares.keys()].map((id) => ({
    id,
    schema: 0,
    isUnopened: true,
  }))

  const opened = listed.filter(({ isUnopened }) => !isUnopened)
  const unopened = listed.filter(({ isUnopened }) => isUnopened)

  // Anyone can send the user a share. The opened documents go on top of the stack, so that shares
  // cannot use up the edge's quota before those have moved.
  return [...unopened, ...shares, ...opened]
}

async function moveInParallel(
  vaults: OpenVaults,
  stack: DocumentToMove[],
  newIdentity: OpenIdentity,
) {
  const lost = new Set<string>()
  const unrotated = new Set<string>()

  const work = async () => {
    for (let target = stack.pop(); target !== undefined; target = stack.pop()) {
      const outcome = await moveDocument(vaults, target, newIdentity)
      if (outcome === 'lost') {
        lost.add(target.id)
      } else if (outcome === 'unrotated') {
        unrotated.add(target.id)
      }
    }
  }

  // A worker ends when the stack is empty, or when a move fails. In the second case, emptying the
  // stack makes the other workers stop after their current document.
  const emptyStack = () => stack.splice(0)
  const workers = Array.from({ length: PARALLEL_DOCUMENTS }, () => work().finally(emptyStack))

  // We wait for every worker before we rethrow a failure, so that nothing moves after we reject.
  await Promise.allSettled(workers)
  await Promise.all(workers)

  return { lost, unrotated }
}

/**
 * `erasedIds` are the deleted documents of which this device has no copy. Those that are too old to
 * be undeleted have not moved, so the new identity is not a member of them. We mark them as
 * removed, so that it does not inherit their names.
 */
function giveUpOldDeletions(
  vaults: OpenVaults,
  { erasedIds, recentlyDeleted, pendingShares }: CatalogueContents,
): void {
  for (const id of erasedIds) {
    const wasQueuedToMove = recentlyDeleted.has(id) || pendingShares.has(id)
    if (!wasQueuedToMove) {
      vaults.notes.add({ id: parseId(id) }, { isRemoved: true, isDeleted: true })
    }
  }
}

/** Shares are addressed to the old identity, so we turn them into items of the catalogue. */
function keepPendingShares(
  vaults: OpenVaults,
  { erasedIds, pendingShares }: CatalogueContents,
  lost: ReadonlySet<string>,
): void {
  for (const { document: id, atMs, ...details } of pendingShares.values()) {
    if (lost.has(id)) {
      continue
    }

    const item = { ...details, schema: 0, bytes: 0, openedAtMs: atMs, isUnopened: true }

    // If we knew the document as deleted, the share shows that it has been undeleted.
    const wasUndeleted = erasedIds.has(id)
    vaults.notes.add({ id: parseId(id) }, wasUndeleted ? { ...item, isDeleted: false } : item)
  }
}

// ---- one document -------------------------------------------------------------------------------

/**
 * A replica that finds a former identity among the members takes that one's place by itself, so we
 * only connect it and watch. Rejects after a failure that may pass, such as an outage.
 */
async function moveDocument(
  vaults: OpenVaults,
  target: DocumentToMove,
  newIdentity: OpenIdentity,
): Promise<MoveOutcome> {
  const { host } = vaults
  const id = parseId(target.id)
  const former = await Promise.all(
    (newIdentity.former ?? []).map((identity) => deriveMemberKeys(host, id, identity)),
  )
  const self = await deriveMemberKeys(host, id, newIdentity.identity)
  const { vault } = await Replica.load(vaults, { id, self, former }, { schema: target.schema })

  try {
    const outcome = new Promise<MoveOutcome>((resolve, reject) => {
      vault.events.add('status', () => {
        const verdict = judgeMove(vault, target)
        if (verdict instanceof Error) {
          reject(verdict)
        } else if (verdict !== undefined) {
          resolve(verdict)
        }
      })
    })

    // Unlike `connect()`, this leaves the queued files and the stored role alone.
    vault.dispatch({ kind: 'connect' })

    const limits = { closed: host.signal, timeoutMs: MOVE_TIMEOUT_MS }
    return await within(`moving the document ${formatUrl({ id })}`, limits, () => outcome)
  } catch (error) {
    // A stranger must not be able to block the replacement by sharing a document that cannot move.
    // The steps before `try` are local to this device, so a stranger cannot make them fail.
    if (target.isUnopened && !host.signal.aborted) {
      return 'lost'
    }

    throw error
  } finally {
    recordFate(vaults, vault)
    await vault.close()
  }
}

/** Returns undefined while the move is in progress. */
function judgeMove(vault: Vault, { isUnopened }: DocumentToMove): MoveOutcome | Error | undefined {
  const { acl, slot } = vault.members
  const { syncProblem, refusal, rotationResult } = vault.status

  if (hasMoved(vault)) {
    // A deleted document needs no rotation now, because it gets new keys if it is ever undeleted.
    if (!acl.needsNewKeys || acl.isDeleted) {
      return 'moved'
    }

    // Only an admin can replace the document's keys, so that the old identity can read no more. For
    // an unopened document we do not wait for that, because it would download the content.
    if (slot?.role !== 'admin' || isUnopened || rotationResult === 'not-allowed') {
      return 'unrotated'
    }
  }

  // A ban of our identity says nothing about the document, so it is not lost.
  if (refusal?.isBan) {
    return refusal.error
  }
  if (syncProblem === 'quota') {
    return new WaypostError('quota', 'a quota of the edge is used up')
  }

  return FINAL_PROBLEMS.includes(syncProblem) ? 'lost' : undefined
}

/** True if the new identity is a member, and none of the former ones still is. */
function hasMoved({ members: { slot, former, acl } }: Vault): boolean {
  return slot !== undefined && !former.some((keys) => acl.find(keys.id))
}

/** Notes a deletion or a removal in the user's list, which the new identity will inherit. */
function recordFate({ notes }: OpenVaults, vault: Vault): void {
  const { id } = vault.access

  if (vault.members.acl.isDeleted) {
    // A deleted document moves too, so that the new identity can still undelete it.
    const isMember = hasMoved(vault)
    notes.add({ id }, { isRemoved: !isMember, isDeleted: true, deletedAtMs: wallClockMs() })
  } else if (vault.status.syncProblem === 'removed') {
    notes.addRemoval({ id })
  }
}
