// Keeps track of *early documents*, which a page has opened from storage before its client has
// started. The page opens them with `openEarlyDocument`, and the client takes them over with
// `claimEarlyDocument`. So all handles of a document share one Y.Doc, whether they are opened
// before or after the client starts.
//
// An early document counts its users. Whoever gets one from this file must call its `release()`.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { oncePer, type Waypost } from '../core/index.ts'
import type { DocumentTarget } from './arguments.ts'
import { loadEarlyContent } from './early-content.ts'
import { EarlyDocument } from './early-document.ts'
import { reportUncaught } from './problems.ts'

/** The early documents of one client. */
interface Registry {
  /** The early documents that still store their own edits. */
  readonly byId: Map<string, EarlyDocument>
  /** The documents that the client has begun to open. It is too late to open them early. */
  readonly claimedIds: Set<string>
}

/** A client has no entry if the page has not tried to open a document before it started. */
const registryByClient = new WeakMap<Waypost, Registry>()

/**
 * The page knows a client only by the promise from `connect()`, so the registry is created for that
 * promise. It is filed under the client as soon as that exists, before the client can have derived
 * the id of a document to claim.
 */
const registryWhileConnecting = oncePer((connecting: Promise<Waypost>) => {
  const registry: Registry = { byId: new Map(), claimedIds: new Set() }

  // A failure to connect is ignored here, because the callers of `openDocument()` get that error.
  connecting.then((waypost) => registryByClient.set(waypost, registry)).catch(() => {})
  return registry
})

/**
 * The client calls this before it reads a document from storage. Returns the early document to take
 * over, if there is one. From now on, this document can no longer be opened early.
 */
export function claimEarlyDocument(waypost: Waypost, id: string): EarlyDocument | undefined {
  const registry = registryByClient.get(waypost)
  registry?.claimedIds.add(id)

  const early = registry?.byId.get(id)
  const canTakeOver = early?.state === 'open' && early.identityId === waypost.id
  return canTakeOver ? early.retain() : undefined
}

/**
 * Resolves to undefined if the document has to wait for the client, which includes a failure of the
 * storage. It rejects only after an unexpected error.
 */
export async function openEarlyDocument(
  connecting: Promise<Waypost>,
  target: DocumentTarget,
  password: string | undefined,
): Promise<EarlyDocument | undefined> {
  const { byId, claimedIds } = registryWhileConnecting(connecting)
  const loaded = await loadEarlyContent(connecting, target, password)
  if (loaded === undefined) {
    return undefined
  }

  // While we were reading, the client or another call may have opened the same document.
  const { storage, content } = loaded
  if (claimedIds.has(content.id)) {
    void storage.close()
    return undefined
  }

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

  endIfRefused(early, connecting).catch(reportUncaught)
  return early.retain()
}

/**
 * Stops storing edits if the client is refused, or starts with another identity. Whoever is typing
 * may then not be the owner of the storage.
 */
async function endIfRefused(early: EarlyDocument, connecting: Promise<Waypost>): Promise<void> {
  const reason = await connecting.then(
    ({ id }) => (id === early.identityId ? undefined : otherIdentityError()),
    (error) => (isRefusal(error) ? error : undefined),
  )

  if (reason !== undefined) {
    await early.end(reason)
  }
}

function isRefusal(error: unknown): error is WaypostError {
  return error instanceof WaypostError && error.code !== 'edge-unreachable'
}

function otherIdentityError(): WaypostError {
  const problem = 'the document was opened for an identity that is no longer the current one'
  return new WaypostError('identity-conflict', problem, {
    reason: 'identity-replaced',
    hint: 'Another user has logged in, or this one has a new identity. Open the document again.',
  })
}
