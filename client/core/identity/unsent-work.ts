// Signing out deletes everything that an identity has stored on this device. Before that, this file
// waits until the document edits and the mail in that storage have been sent, so that none is lost.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { sleep, withDeadline } from '../../../protocol/core/base/promises.ts'
import { nowMs } from '../base/clock.ts'
import type { ManagedClient } from './identity.ts'
import { BOOKKEEPING_MARK, type Storage, storageOfFeature } from './storage.ts'

/**
 * The default for how long `signOut()` waits for unsent work. An open document sends its edits
 * within five seconds.
 */
const SIGN_OUT_TIMEOUT_MS = 7_000
/** Without a network, it waits only for the features to store the latest changes. */
const OFFLINE_TIMEOUT_MS = 300
const UNSENT_POLL_MS = 100
/** How long `signOut()` waits for each of its optional steps at the edge. */
const EDGE_STEP_TIMEOUT_MS = 3_000

/**
 * Waits for a step that needs the edge, but goes on without it, because a client without a login
 * must be able to sign out offline.
 */
export const attemptAtEdge = (step: Promise<unknown> | undefined, ms = EDGE_STEP_TIMEOUT_MS) =>
  withDeadline(Promise.allSettled([step]), ms, () => {})

/**
 * Resolves when the storage holds no edits or mail that exist only on this device. Rejects if some
 * remain after the timeout.
 */
export async function waitUntilSent(
  client: ManagedClient,
  storage: Storage,
  timeoutMs = globalThis.navigator?.onLine === false ? OFFLINE_TIMEOUT_MS : SIGN_OUT_TIMEOUT_MS,
): Promise<void> {
  const hooks = client.features?.extensions
  const getStorage = (feature: string) => storageOfFeature(storage, feature, client.parts.network)

  // If this page has the mail feature, it describes the unsent mail. Otherwise, another page of the
  // site may have left some. We cannot tell which of those messages were sent, so we count every
  // stored one as unconfirmed.
  const describeMail = async () => {
    if (hooks?.describeUnsent !== undefined) {
      return hooks.describeUnsent(getStorage)
    }

    const { length } = await getStorage('mail').list('plaintext/')
    return length > 0 ? pluralize(length, 'unconfirmed message') : undefined
  }

  const deadlineMs = nowMs() + timeoutMs

  // Make the features send what they have, and then poll the storage until nothing is left.
  await Promise.all([
    attemptAtEdge(hooks?.flush?.(), Math.min(EDGE_STEP_TIMEOUT_MS, timeoutMs)),
    attemptAtEdge(hooks?.flushReceipts?.(), timeoutMs),
  ])

  let unsent: string
  do {
    // The first pause lets the features store what the application did just before signing out.
    await sleep(UNSENT_POLL_MS)

    const edits = await describeUnsentEdits(getStorage('documents'))
    const mail = await describeMail()
    const uploads = await describeQueuedUploads(getStorage('attachments'))
    unsent = new Intl.ListFormat('en').format(
      [...edits, mail, uploads].filter((part) => part !== undefined),
    )
    if (unsent === '') {
      return
    }
  } while (nowMs() < deadlineMs && !client.isClosed)

  throw new WaypostError('unsent-work', `this device has not yet sent ${unsent}`, {
    hint: 'Ask the user whether to wait for a connection, or to lose them with `signOut({ discardUnsent: true })`.',
  })
}

/** Reads the documents' storage directly, because this page may not have loaded their code. */
async function describeUnsentEdits(documents: Storage): Promise<string[]> {
  // Unsent edits are stored below `pending/<document id>/`.
  const pending = await documents.list('pending/')
  const edits = pending.filter(([key]) => !key.includes(BOOKKEEPING_MARK))
  const documentIds = new Set(edits.map(([key]) => key.split('/')[1]))

  // `openMailHistory()` stores conversations as documents, which `history/<document id>` marks. The
  // user does not know them as documents, so we describe them separately.
  const histories = await documents.list('history/')
  const unsentHistories = histories.filter(([key]) => documentIds.has(key.split('/')[1]))
  const editedCount = documentIds.size - unsentHistories.length

  return [
    ...(editedCount > 0 ? [`edits to ${pluralize(editedCount, 'document')}`] : []),
    ...(unsentHistories.length > 0 ? ['changes to your conversations'] : []),
  ]
}

/** A mail history keeps each message that waits for the upload of its files below `queues/`. */
async function describeQueuedUploads(attachments: Storage): Promise<string | undefined> {
  const { length } = await attachments.list('queues/')
  return length > 0 ? `${pluralize(length, 'message')} with files` : undefined
}

function pluralize(count: number, noun: string): string {
  return `${count} ${noun}${count > 1 ? 's' : ''}`
}
