// Reads a document from this device's storage while the client is still connecting, so that the
// page can show it at once. Nothing is verified here, because the device stores only what it has
// verified.

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { isUnguessable } from '../../protocol/documents/crypto/password.ts'
import type { Waypost } from '../core/index.ts'
import {
  delayClientUntil,
  type EarlyStorage,
  ignoreStorageFailure,
  openEarlyStorage,
} from '../core/internals.ts'
import type { Role } from './api.ts'
import { type DocumentTarget, toPasswordScope } from './arguments.ts'
import { openDiscardChannel } from './divergence.ts'
import { loadOrDeriveSeed } from './password-seeds.ts'
import { readShortcut } from './shortcuts.ts'
import { queueFolder } from './storage-keys.ts'
import { StoredCopy, TAB_ID_BYTES } from './stored-copy.ts'
import { applyUpdates } from './updates.ts'

/** What this device has stored of a document, ready to be shown. */
export interface EarlyContent {
  readonly id: string
  readonly role: Role
  readonly doc: Y.Doc
  /** This device's stored updates, to which new edits are added. */
  readonly storedCopy: StoredCopy
  /** The signed entries that say who the members are. */
  readonly roster: readonly Uint8Array[]
  /** True if attached files wait on this device for their upload. */
  readonly hasQueuedFiles: boolean
}

/**
 * Resolves to undefined if there is nothing that we may show. Otherwise the caller must close the
 * returned storage.
 */
export async function loadEarlyContent(
  connecting: Promise<Waypost>,
  target: DocumentTarget,
  password: string | undefined,
): Promise<{ storage: EarlyStorage; content: EarlyContent } | undefined> {
  const opening = openEarlyStorage(connecting, 'documents')

  // A failure of the storage can be ignored here, because the client reads the same entries, and
  // then repairs the damage or reports the failure.
  const reading = opening
    .then((storage) => storage && findContent(connecting, storage, target, password))
    .catch(ignoreStorageFailure)

  // Starting the client blocks the page's thread, so a quick read goes first. The read is slow only
  // with a guessable password, whose key must be derived again on every page load.
  const isQuick = password === undefined || isUnguessable(password)
  if (isQuick) {
    delayClientUntil(connecting, reading)
  }

  let isStorageNeeded = false
  try {
    const [storage, content] = await Promise.all([opening, reading])
    if (storage === undefined || content === undefined || !(await mayShow(storage, content))) {
      return undefined
    }

    isStorageNeeded = true
    return { storage, content }
  } finally {
    if (!isStorageNeeded) {
      void (await opening)?.close()
    }
  }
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
): Promise<EarlyContent | undefined> {
  let seed: Uint8Array | undefined
  if (password !== undefined) {
    seed = await loadOrDeriveSeed(connecting, storage, { scope: toPasswordScope(target), password })
  }

  const id = await readShortcut(storage, { ...target, seed })
  return id === undefined ? undefined : readContent(storage, id)
}

/** Resolves to undefined unless the device has content, and was a member at its last sync. */
async function readContent(
  { storage, storageOf, suite }: EarlyStorage,
  id: string,
): Promise<EarlyContent | undefined> {
  const storedCopy = new StoredCopy({
    storage,
    name: id,
    tab: toBase64url(suite.random(TAB_ID_BYTES)),
    isServerCopy: false,
    isRosterOnly: false,
    freeStorage: async () => false, // Until the client runs, we delete nothing to make space.
  })

  const [{ roster, updates }, queuedFiles] = await Promise.all([
    storedCopy.load(),
    storageOf('attachments').list(queueFolder(id), { limit: 1 }),
  ])
  const { role } = storedCopy
  if (role === undefined || updates.length === 0) {
    return undefined
  }

  const doc = new Y.Doc()
  try {
    applyUpdates(doc, updates)
  } catch {
    // We leave this document to the client, which applies the same updates when it has started. It
    // then drops those that a malicious writer has crafted, and reports any other error.
    return undefined
  }

  return { id, role, doc, storedCopy, roster, hasQueuedFiles: queuedFiles.length > 0 }
}

/**
 * Waits until we know that the current user may see this storage. Resolves to false if not, or if
 * another tab has meanwhile discarded unsent edits, which the content that we read may include.
 */
async function mayShow(storage: EarlyStorage, { id }: EarlyContent): Promise<boolean> {
  let isDiscarded = false
  const discardChannel = openDiscardChannel(storage.network, storage.identityId, id)
  discardChannel?.addEventListener('message', () => {
    isDiscarded = true
  })

  const isAllowed = await storage.isAllowed
  discardChannel?.close()
  return isAllowed && !isDiscarded
}
