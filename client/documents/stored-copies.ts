// Keeps track of the documents that a page has opened before its client has started, so that all
// handles of a document share one Y.Doc, whether they are opened before or afterwards.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { oncePer, type Waypost } from '../core/index.ts'
import { type EarlyStorage, openEarlyStorage, runBeforeClient } from '../core/internals.ts'
import { openDiscardChannel } from './divergence.ts'
import { readShortcut, type Shortcut } from './shortcuts.ts'
import { readContent, type StoredContent, StoredCopy } from './stored-copy.ts'

interface StoredCopies {
  readonly byId: Map<string, StoredCopy>
  /** The documents that the client has begun to open. It is too late to make copies of them. */
  readonly claimed: Set<string>
}

const copiesOfClient = new WeakMap<Waypost, StoredCopies>()

const copiesOf = oncePer((connecting: Promise<Waypost>) => {
  const copies: StoredCopies = { byId: new Map(), claimed: new Set() }
  // The callers of `openDocument()` get the error.
  connecting.then((waypost) => copiesOfClient.set(waypost, copies)).catch(() => {})
  return copies
})

/** The client calls this before it reads a document from storage, and must release the copy. */
export function claimStoredCopy(waypost: Waypost, id: string): StoredCopy | undefined {
  const copies = copiesOfClient.get(waypost)
  const copy = copies?.byId.get(id)
  copies?.claimed.add(id)

  return copy?.state === 'open' && copy.identityId === waypost.id ? copy.retain() : undefined
}

/** Resolves to undefined if the document has to wait for the client. */
export async function openStoredCopy(
  connecting: Promise<Waypost>,
  shortcut: Shortcut,
): Promise<StoredCopy | undefined> {
  const { byId, claimed } = copiesOf(connecting)
  const opening = openEarlyStorage(connecting, 'documents')

  // The client reads the same entries, and then repairs the damage or reports the failure.
  const reading = opening
    .then((early) => early && findContent(early, shortcut))
    .catch(() => undefined)
  runBeforeClient(connecting, reading)

  const [early, content] = await Promise.all([opening, reading])
  if (early === undefined) {
    return undefined
  }

  if (content === undefined || !(await mayShow(early, content)) || claimed.has(content.id)) {
    void early.close()
    return undefined
  }

  const shared = byId.get(content.id)
  if (shared !== undefined) {
    void early.close()
    return shared.retain()
  }

  const copy = new StoredCopy(early, content)
  byId.set(copy.id, copy)
  copy.events.add('change', () => {
    if (copy.state !== 'open' && byId.get(copy.id) === copy) {
      byId.delete(copy.id)
    }
  })

  void endIfRefused(copy, connecting)
  return copy.retain()
}

/** While we wait for the login, another tab may discard edits that are part of this content. */
async function mayShow(early: EarlyStorage, { id }: StoredContent): Promise<boolean> {
  let isDiscarded = false
  const discards = openDiscardChannel(early.network, early.identityId, id)
  discards?.addEventListener('message', () => {
    isDiscarded = true
  })

  const isAllowed = await early.isAllowed
  discards?.close()
  return isAllowed && !isDiscarded
}

async function findContent(
  early: EarlyStorage,
  shortcut: Shortcut,
): Promise<StoredContent | undefined> {
  const id = await readShortcut(early, shortcut)
  return id === undefined ? undefined : readContent(early, id)
}

/** Whoever is typing may not be the owner of the storage. A failed download is no such refusal. */
async function endIfRefused(copy: StoredCopy, connecting: Promise<Waypost>): Promise<void> {
  try {
    const { id } = await connecting
    if (id !== copy.identityId) {
      await copy.end(otherIdentityError())
    }
  } catch (error) {
    if (error instanceof WaypostError && error.code !== 'edge-unreachable') {
      await copy.end(error)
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
