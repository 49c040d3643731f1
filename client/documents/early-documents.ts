// Keeps track of *early documents*, which a page has opened from storage before its client has
// started. early-handle.ts opens them with `openEarlyDocument`, and the client takes them over with
// `claimEarlyDocument`. So all handles of a document share one Y.Doc, whether they are opened
// before or after the client starts.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { isUnguessable } from '../../protocol/documents/crypto/password.ts'
import { oncePer, type Waypost } from '../core/index.ts'
import {
  delayClientUntil,
  type EarlyStorage,
  ignoreStorageFailure,
  openEarlyStorage,
} from '../core/internals.ts'
import { type DocumentTarget, toPasswordScope } from './arguments.ts'
import { openDiscardChannel } from './divergence.ts'
import { EarlyDocument, readContent, type StoredContent } from './early-document.ts'
import { findSeed } from './password-seeds.ts'
import { readShortcut } from './shortcuts.ts'

interface EarlyDocuments {
  readonly byId: Map<string, EarlyDocument>
  /** The documents that the client has begun to open. It is too late to open them early. */
  readonly claimedIds: Set<string>
}

const earlyDocumentsByClient = new WeakMap<Waypost, EarlyDocuments>()

const getEarlyDocuments = oncePer((connecting: Promise<Waypost>) => {
  const documents: EarlyDocuments = { byId: new Map(), claimedIds: new Set() }
  // A failure to connect is ignored here, because the callers of `openDocument()` get that error.
  connecting.then((waypost) => earlyDocumentsByClient.set(waypost, documents)).catch(() => {})
  return documents
})

/**
 * The client calls this before it reads a document from storage. Returns the early document to take
 * over, if there is one, which the caller must release. From now on, this document can no longer be
 * opened early.
 */
export function claimEarlyDocument(waypost: Waypost, id: string): EarlyDocument | undefined {
  const documents = earlyDocumentsByClient.get(waypost)
  const early = documents?.byId.get(id)
  documents?.claimedIds.add(id)

  if (early?.state !== 'open' || early.identityId !== waypost.id) {
    return undefined
  }

  return early.retain()
}

/** Resolves to undefined if the document has to wait for the client. */
export async function openEarlyDocument(
  connecting: Promise<Waypost>,
  target: DocumentTarget,
  password: string | undefined,
): Promise<EarlyDocument | undefined> {
  const { byId, claimedIds } = getEarlyDocuments(connecting)
  const opening = openEarlyStorage(connecting, 'documents')

  // A failure can be ignored here, because the client reads the same entries, and then repairs the
  // damage or reports the failure.
  const reading = opening
    .then((storage) => storage && findContent(connecting, storage, target, password))
    .catch(ignoreStorageFailure)

  // Reading is quick, so the client lets it go first. But a password that could be guessed takes a
  // slow derivation (password-seeds.ts), and the client might as well start meanwhile.
  if (password === undefined || isUnguessable(password)) {
    delayClientUntil(connecting, reading)
  }

  const content = await readIfAllowed(opening, reading)
  const storage = await opening
  if (storage === undefined || content === undefined || claimedIds.has(content.id)) {
    void storage?.close()
    return undefined
  }

  // Another call has opened this document early too, so both use the same one.
  const existing = byId.get(content.id)
  if (existing !== undefined) {
    void storage.close()
    return existing.retain()
  }

  const early = new EarlyDocument(storage, content)
  byId.set(early.id, early)
  early.events.add('change', () => {
    if (early.state !== 'open' && byId.get(early.id) === early) {
      byId.delete(early.id)
    }
  })

  void endIfRefused(early, connecting)
  return early.retain()
}

/** Resolves to the content if it may be shown. Closes the storage before it rejects. */
async function readIfAllowed(
  opening: Promise<EarlyStorage | undefined>,
  reading: Promise<StoredContent | undefined>,
): Promise<StoredContent | undefined> {
  try {
    const [storage, content] = await Promise.all([opening, reading])
    if (storage === undefined || content === undefined) {
      return undefined
    }

    const isAllowed = await mayShow(storage, content)
    return isAllowed ? content : undefined
  } catch (error) {
    void (await opening)?.close()
    throw error
  }
}

/**
 * Waits until we know that the current user may see this storage. Resolves to false if not, or if
 * another tab has meanwhile discarded unsent edits, which the content that we read may include.
 */
async function mayShow(storage: EarlyStorage, { id }: StoredContent): Promise<boolean> {
  let isDiscarded = false
  const discardChannel = openDiscardChannel(storage.network, storage.identityId, id)
  discardChannel?.addEventListener('message', () => {
    isDiscarded = true
  })

  const isAllowed = await storage.isAllowed
  discardChannel?.close()
  return isAllowed && !isDiscarded
}

/**
 * Reads the document's stored content. Its id comes from a *shortcut*, a record of which document
 * the same arguments of `openDocument()` led to last time.
 */
async function findContent(
  connecting: Promise<Waypost>,
  storage: EarlyStorage,
  target: DocumentTarget,
  password: string | undefined,
): Promise<StoredContent | undefined> {
  let seed: Uint8Array | undefined
  if (password !== undefined) {
    seed = await findSeed(connecting, storage, { scope: toPasswordScope(target), password })
  }

  const id = await readShortcut(storage, { ...target, seed })
  return id === undefined ? undefined : readContent(storage, id)
}

/**
 * Stops storing edits if the client is refused, or starts with another identity. Whoever is typing
 * may then not be the owner of the storage. An unreachable edge is no such refusal.
 */
async function endIfRefused(early: EarlyDocument, connecting: Promise<Waypost>): Promise<void> {
  try {
    const { id } = await connecting
    if (id !== early.identityId) {
      await early.end(otherIdentityError())
    }
  } catch (error) {
    if (error instanceof WaypostError && error.code !== 'edge-unreachable') {
      await early.end(error)
    }
  }
}

function otherIdentityError(): WaypostError {
  const problem = 'the document was opened for an identity that is no longer the current one'
  return new WaypostError('identity-conflict', problem, {
    reason: 'identity-replaced',
    hint: 'Another user has logged in, or this one has a new identity. Open the document again.',
  })
}
