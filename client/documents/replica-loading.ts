// Loads what a *replica* (replica.ts) starts from: this device's copy of the document, and this
// client's membership in it.

import * as Y from 'yjs'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { CATALOGUE_SALT } from '../../protocol/documents/crypto/document-id.ts'
import { BOOKKEEPING_MARK } from '../core/index.ts'
import type { DocumentAccess } from './access-types.ts'
import { Coverage } from './coverage.ts'
import { diverged } from './divergence.ts'
import { Membership } from './membership.ts'
import { DocumentPresence } from './presence.ts'
import { problemError } from './problems.ts'
import type { ReplicaOptions, ReplicaPorts } from './replica-options.ts'
import { StoredCopy, TAB_ID_BYTES } from './stored-copy.ts'
import { hasContent } from './updates.ts'

export interface LoadedDocument {
  readonly storedCopy: StoredCopy
  readonly membership: Membership
  readonly presence: DocumentPresence
  /** The stored updates. */
  readonly updates: Uint8Array[]
  /**
   * Makes the caller responsible for saving the Y.Doc's edits. It must start listening for them
   * synchronously afterwards, or some would be lost.
   */
  claimDoc(): void
}

export async function loadFromStorage(
  ports: ReplicaPorts,
  access: DocumentAccess,
  options: ReplicaOptions,
): Promise<LoadedDocument> {
  const { doc } = options

  // A Y.Doc has *diverged* if it has edits that we must never save: a reader's, or discarded ones.
  if (diverged.has(doc)) {
    throw problemError('discarded')
  }

  const storedCopy = createStoredCopy(ports, access, options)
  const [{ roster, updates }, confirmedHash] = await Promise.all([
    storedCopy.load(),
    storedCopy.loadConfirmedHash(),
  ])

  const membership = new Membership(ports.suite, access, storedCopy)
  await membership.load(roster, access.creation, confirmedHash)

  if (updates.length === 0 && options.initial && !membership.isReader) {
    Y.applyUpdate(doc, await options.initial())
  }

  const takeEverything = () => (hasContent(doc) ? [Y.encodeStateAsUpdate(doc)] : [])
  const { presence = new DocumentPresence(), takeEdits = takeEverything } = options
  const claimDoc = () => {
    for (const update of takeEdits()) {
      saveEarlierEdit(update, doc, storedCopy, membership)
    }
  }

  return { storedCopy, membership, presence, updates, claimDoc }
}

/** Saves what the Y.Doc had before we opened it, as if it were a new edit. */
function saveEarlierEdit(
  update: Uint8Array,
  doc: Y.Doc,
  storedCopy: StoredCopy,
  membership: Membership,
): void {
  if (!membership.isReader) {
    storedCopy.addPending(update)
    return
  }

  // A reader may not save edits. If the Y.Doc has any that the document's log lacks, we mark it as
  // diverged, so that nothing in it is ever stored or sent.
  const editIds = Coverage.fromUpdate(update) ?? new Coverage()
  if (!storedCopy.coverage.contains(editIds)) {
    diverged.add(doc)
  }
}

function createStoredCopy(ports: ReplicaPorts, access: DocumentAccess, options: ReplicaOptions) {
  // `signOut()` waits for unsent edits, except those with `BOOKKEEPING_MARK` in their storage key.
  // The catalogue only lists the user's other documents, so its edits are not worth the wait. We
  // mark them through the tab's id, which is part of each key.
  const isCatalogue = access.creation?.salt === CATALOGUE_SALT
  const tabPrefix = isCatalogue ? BOOKKEEPING_MARK : ''

  return new StoredCopy({
    ...ports,
    name: toBase64url(access.id),
    tab: tabPrefix + toBase64url(ports.suite.random(TAB_ID_BYTES)),
    // The server never applies content, because one update could block its thread for minutes.
    isServerCopy: access.isServer ?? false,
    isRosterOnly: options.isRosterOnly ?? false,
  })
}
