// Keeps a user's documents when the user's identity is replaced, for example because its key was
// stolen. `moveAll` runs during the replacement, and `inheritedAccess` whenever the new identity
// opens a document by name.
//
// To move a document, we open it with the new keys and with the old ones as `former`, which makes
// log-admission.ts append an entry that transfers the membership. The document keeps its id, which
// was derived from the old identity and the name. The new identity cannot derive that id, so it
// looks the name up in the catalogue.
//
// The *catalogue* is the private document that lists all of the user's other documents, and
// `documents.notes` collects changes to it. A *share* announces a document that another user has
// added this one to, and that is still unopened.

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { judgeMove } from '../../protocol/documents/outcomes.ts'
import { getFeatureHost, type Waypost, wallClockMs, within } from '../core/index.ts'
import type { OpenIdentity } from '../core/internals.ts'
import { getUsers } from '../users/index.ts'
import type { DocumentAccess } from './access-types.ts'
import { type CatalogueContents, readStoredCatalogue, syncCatalogue } from './catalogue.ts'
import { deriveMemberKeys, urlAccess } from './document-access.ts'
import { formatUrl, parseId } from './document-url.ts'
import { OpenDocuments } from './open-documents.ts'
import { MARK, SUCCESSOR_MARKS } from './storage-keys.ts'

/** The timeout for each document, and for each sync of a catalogue. */
const STEP_TIMEOUT_MS = 30_000
/** How long a device's first `openDocument` waits for the inherited names. */
const NAMES_WAIT_MS = 10_000
const PARALLEL_DOCUMENTS = 8

interface DocumentToMove {
  readonly id: string
  readonly schema: number
  readonly isUnopened: boolean
}

const notSyncedError = (cause?: WaypostError) =>
  cause ?? new WaypostError('edge-unreachable', "the user's list of documents could not be synced")

/**
 * Moves all documents to the identity `next`. Resolves to the URLs of those that are `lost` or
 * `unrotated` (see `MoveOutcome`), and to the step that finishes the replacement.
 */
export async function moveAll(waypost: Waypost, next: OpenIdentity) {
  const documents = OpenDocuments.of(getFeatureHost(waypost, 'documents'))
  const catalogue = await syncCatalogue(documents, STEP_TIMEOUT_MS)

  // We need an answer from the edge, but a refusal will do. If the old key was stolen, the thief
  // may have locked us out of the catalogue, and we then go on with this device's copy.
  if (!catalogue.sync?.hasEdgeAnswered) {
    throw notSyncedError()
  }

  const { lost, unrotated } = await moveInParallel(documents, listDocumentsToMove(catalogue), next)
  updateCatalogue(documents, catalogue, lost)

  // The caller runs this with a client of the new identity. Its first read of the catalogue copies
  // the old one (inheritance.ts), and the second uploads the result to the edge.
  const finish = async (successor: Waypost) => {
    const newDocuments = OpenDocuments.of(getFeatureHost(successor, 'documents'))
    await syncCatalogue(newDocuments, STEP_TIMEOUT_MS)

    const { sync, isInherited } = await syncCatalogue(newDocuments, STEP_TIMEOUT_MS)
    if (!isInherited || sync?.saved !== 'edge') {
      throw notSyncedError(sync?.error)
    }
  }

  const toUrls = (ids: Set<string>) => [...ids].map((id) => formatUrl({ id: parseId(id) }))
  return { lost: toUrls(lost), unrotated: toUrls(unrotated), finish }
}

/**
 * Returns the documents as a stack, so the last one moves first. Anyone can send the user a share,
 * so unopened documents are at the bottom. They move last, and cannot use up the edge's quota
 * before the user's own documents have moved.
 */
function listDocumentsToMove(catalogue: CatalogueContents): DocumentToMove[] {
  const { items, recentlyDeleted, unopened } = catalogue

  // A document with a password (`seed`) or of a room need not move, because its keys do not depend
  // on the identity.
  const listed = [...items, ...recentlyDeleted]
    .filter(([, { seed, room }]) => seed === undefined && room === undefined)
    .map(([id, { schema, isUnopened = false }]) => ({ id, schema, isUnopened }))
  const shared = unopened.map(({ document }) => ({ id: document, schema: 0, isUnopened: true }))

  return [
    ...listed.filter(({ isUnopened }) => isUnopened),
    ...shared,
    ...listed.filter(({ isUnopened }) => !isUnopened),
  ]
}

async function moveInParallel(
  documents: OpenDocuments,
  stack: DocumentToMove[],
  next: OpenIdentity,
) {
  const lost = new Set<string>()
  const unrotated = new Set<string>()

  const work = async () => {
    for (let item = stack.pop(); item !== undefined; item = stack.pop()) {
      const outcome = await move(documents, parseId(item.id), item, next)
      if (outcome === 'lost') {
        lost.add(item.id)
      } else if (outcome === 'unrotated') {
        unrotated.add(item.id)
      }
    }
  }

  // A worker that fails empties the stack, so the others stop after their current document. We wait
  // for all of them before `Promise.all` rethrows, so that nothing moves once the call has
  // rejected.
  const emptyStack = () => stack.splice(0)
  const workers = Array.from({ length: PARALLEL_DOCUMENTS }, () => work().finally(emptyStack))
  await Promise.allSettled(workers)
  await Promise.all(workers)

  return { lost, unrotated }
}

/** Prepares the old catalogue for being inherited. */
function updateCatalogue(
  documents: OpenDocuments,
  { deleted, recentlyDeleted, unopened }: CatalogueContents,
  lost: ReadonlySet<string>,
): void {
  // The new identity is no member of the deleted documents that we have not moved, so it must not
  // inherit their names.
  for (const id of deleted) {
    const hasMoved = recentlyDeleted.has(id) || unopened.some(({ document }) => document === id)
    if (!hasMoved) {
      documents.notes.add({ id: parseId(id) }, { isRemoved: true, isDeleted: true })
    }
  }

  // Shares are addressed to the old identity, so they become items of the catalogue.
  for (const { document: id, atMs, ...origin } of unopened) {
    if (!lost.has(id)) {
      const note = { ...origin, schema: 0, bytes: 0, openedAtMs: atMs, isUnopened: true }
      const clearedMarks = deleted.has(id) ? { isDeleted: false } : {}
      documents.notes.add({ id: parseId(id) }, { ...note, ...clearedMarks })
    }
  }
}

/**
 * `unrotated` means that the document has moved, but still uses keys that the old identity knows.
 */
type MoveOutcome = 'moved' | 'unrotated' | 'lost'

/**
 * Moves one document to the new identity. Resolves to `lost` if that can never succeed, for example
 * because the user has been removed. A temporary failure, such as an outage, rejects.
 *
 * An unopened share counts as `lost` after any failure, or a stranger could block the replacement
 * by sharing a document that cannot move. We do not wait for its keys to be rotated either, because
 * that would download its content.
 */
async function move(
  documents: OpenDocuments,
  id: Uint8Array,
  { schema, isUnopened }: DocumentToMove,
  next: OpenIdentity,
): Promise<MoveOutcome> {
  const { host } = documents
  const former = await Promise.all(
    (next.former ?? []).map((identity) => deriveMemberKeys(host, id, identity)),
  )
  const self = await deriveMemberKeys(host, id, next.identity)
  const replica = await documents.load({ id, self, former }, { doc: new Y.Doc(), schema })
  const { membership, logSync } = replica
  const { roster } = membership

  const { promise, resolve, reject } = Promise.withResolvers<MoveOutcome>()

  // The new identity is a member, and none of the former ones still is.
  const hasMoved = () =>
    membership.slot !== undefined && !former.some((keys) => roster.find(keys.id))

  replica.setChangeListener(() => {
    // Only an admin can *rotate* a document's keys, so that the old identity can read no more.
    const willRotate =
      membership.slot?.role === 'admin' && !isUnopened && logSync.rotationResult !== 'not-allowed'

    const { needsNewKeys, isDeleted } = roster
    const { problem, refusal } = logSync
    const progress = { hasMoved: hasMoved(), needsNewKeys, isDeleted, willRotate, problem, refusal }

    const outcome = judgeMove(progress)
    if (outcome === 'banned') {
      reject(refusal?.error)
    } else if (outcome === 'quota') {
      reject(new WaypostError('quota', 'a quota of the edge is used up'))
    } else if (outcome !== 'waiting') {
      resolve(outcome)
    }
  })

  try {
    logSync.connect()
    return await within(
      `moving the document ${formatUrl({ id })}`,
      { closed: host.signal, timeoutMs: STEP_TIMEOUT_MS },
      () => promise,
    )
  } catch (error) {
    if (isUnopened && !host.signal.aborted) {
      return 'lost'
    }

    throw error
  } finally {
    // Record what we have learned about the document, for the new identity to inherit.
    if (roster.isDeleted) {
      documents.notes.add(
        { id },
        { isRemoved: !hasMoved(), isDeleted: true, deletedAtMs: wallClockMs() },
      )
    } else if (logSync.problem === 'removed') {
      documents.notes.add({ id }, { isRemoved: true, isDeleted: false })
    }

    await replica.close()
  }
}

/** Returns the document that a predecessor of this identity had by this name, or else `derived`. */
export async function inheritedAccess(
  documents: OpenDocuments,
  name: string,
  derived: DocumentAccess,
): Promise<DocumentAccess> {
  const { host } = documents
  const { namesById } = await readInheritedCatalogue(documents)

  // If several inherited documents have this name, every device chooses the same one.
  const [inheritedId] = [...namesById.keys()]
    .filter((id) => namesById.get(id) === name && id !== toBase64url(derived.id))
    .sort()
  return inheritedId === undefined ? derived : urlAccess(host, { id: parseId(inheritedId) })
}

/**
 * Until this device has synced the inherited names once, we fail rather than guess. Otherwise a
 * name could open an empty document in place of the real one.
 */
async function readInheritedCatalogue(documents: OpenDocuments): Promise<CatalogueContents> {
  const { host } = documents
  const markKey = SUCCESSOR_MARKS.hasSyncedNames + host.self.id
  if ((await host.storage.get(markKey)) !== undefined) {
    return readStoredCatalogue(documents)
  }

  const catalogue = await syncCatalogue(documents, NAMES_WAIT_MS)
  const { sync, isInherited } = catalogue

  // A replacement that has moved documents leaves a `note` in the edge's record of the user. The
  // catalogue must then contain the inherited documents.
  const mustBeInherited = (await getUsers(host.waypost).enrolment())?.note !== undefined
  if (!sync?.synced || (mustBeInherited && !isInherited)) {
    throw notSyncedError(sync?.error)
  }

  await host.storage.commit(new Map([[markKey, MARK]]))
  return catalogue
}
