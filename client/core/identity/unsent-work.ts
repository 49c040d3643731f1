// Signing out deletes everything that an identity has stored on this device. Before that, this file
// waits until the document edits and the mail in that storage have been sent, so that none is lost.
// It reads the features' folders directly, because this page may not have loaded those features.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { plural } from '../../../protocol/core/base/format.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { nowMs } from '../base/clock.ts'
import { OPTIONAL_STEP_TIMEOUT_MS, waitBestEffort } from './best-effort.ts'
import type { SignOutClient, SignOutHooks } from './open-identity.ts'
import {
  BOOKKEEPING_MARK,
  DETACHED_FILE_MARK,
  documentIdInKey,
  MAIL_HISTORIES_FOLDER,
  OUTGOING_MAIL_FOLDER,
  QUEUED_FILES_FOLDER,
  type Storage,
  storageOfFeature,
  UNSENT_EDITS_FOLDER,
} from './storage.ts'

/**
 * The default for how long `signOut()` waits for unsent work. An open document sends its edits
 * within five seconds.
 */
const SIGN_OUT_TIMEOUT_MS = 7_000
/** Without a network, `signOut()` waits only for the features to store the latest changes. */
const OFFLINE_TIMEOUT_MS = 300
const UNSENT_POLL_MS = 100

/**
 * Resolves when the storage holds no edits or mail that exist only on this device. Rejects if some
 * remain after the timeout.
 */
export async function waitUntilSent(
  client: SignOutClient,
  storage: Storage,
  timeoutMs = defaultTimeoutMs(),
): Promise<void> {
  // The features that this page has loaded take part through these hooks.
  const hooks = client.features?.extensions
  const getStorage = (feature: string) => storageOfFeature(storage, feature, client.parts.network)

  const deadlineMs = nowMs() + timeoutMs
  await flushFeatures(hooks, timeoutMs)

  let unsent: string[]
  do {
    // The first pause lets the features store what the application did just before signing out.
    await sleep(UNSENT_POLL_MS)

    unsent = await describeUnsentWork(hooks, getStorage)
    if (unsent.length === 0 && client.application.hasEditsInMemory?.()) {
      unsent = ['edits that it could not store']
    }

    if (unsent.length === 0) {
      return
    }
  } while (nowMs() < deadlineMs && !client.isClosed)

  const description = new Intl.ListFormat('en').format(unsent)
  throw new WaypostError('unsent-work', `this device has not yet sent ${description}`, {
    hint: 'Ask the user whether to wait for a connection, or to lose them with `signOut({ discardUnsent: true })`.',
  })
}

function defaultTimeoutMs(): number {
  return globalThis.navigator?.onLine === false ? OFFLINE_TIMEOUT_MS : SIGN_OUT_TIMEOUT_MS
}

function flushFeatures(hooks: SignOutHooks | undefined, timeoutMs: number): Promise<unknown> {
  return Promise.all([
    // Sends the stored work. A short wait is enough, because we watch the storage afterwards.
    waitBestEffort(hooks?.flush?.(), Math.min(OPTIONAL_STEP_TIMEOUT_MS, timeoutMs)),
    // Tells other peers that their mail has arrived. The storage does not show whether these
    // receipts have been sent, so they get the whole timeout.
    waitBestEffort(hooks?.flushReceipts?.(), timeoutMs),
  ])
}

/** Resolves to one phrase for each kind of unsent work, such as 'edits to 2 documents'. */
async function describeUnsentWork(
  hooks: SignOutHooks | undefined,
  getStorage: (feature: string) => Storage,
): Promise<string[]> {
  const edits = await describeUnsentEdits(getStorage)
  const mail = hooks?.describeUnsentMail
    ? await hooks.describeUnsentMail(getStorage)
    : await describeLeftoverMail(getStorage('mail'))
  const uploads = await describeQueuedFiles(getStorage('attachments'))

  return [...edits, mail, ...uploads].filter((phrase) => phrase !== undefined)
}

async function describeUnsentEdits(getStorage: (feature: string) => Storage): Promise<string[]> {
  // Edits that a feature has marked as its own bookkeeping are not worth waiting for.
  const pending = await getStorage('documents').list(UNSENT_EDITS_FOLDER)
  const edits = pending.filter(([key]) => !key.includes(BOOKKEEPING_MARK))
  const documentIds = new Set(edits.map(([key]) => documentIdInKey(key)))

  // `openMailHistory()` stores conversations as documents. The user does not know them as
  // documents, so we describe them separately.
  const histories = await getStorage('mail-history').list(MAIL_HISTORIES_FOLDER)
  const unsentHistories = histories.filter(([key]) => documentIds.has(documentIdInKey(key)))
  const editedCount = documentIds.size - unsentHistories.length

  return [
    ...(editedCount > 0 ? [`edits to ${plural(editedCount, 'document')}`] : []),
    ...(unsentHistories.length > 0 ? ['changes to your conversations'] : []),
  ]
}

/** This page has no mail feature, but another page of the site may have left messages behind. */
async function describeLeftoverMail(mail: Storage): Promise<string | undefined> {
  const { length } = await mail.list(OUTGOING_MAIL_FOLDER)
  return length > 0 ? plural(length, 'unconfirmed message') : undefined
}

async function describeQueuedFiles(attachments: Storage): Promise<string[]> {
  const files = await attachments.list(QUEUED_FILES_FOLDER)
  const detachedCount = files.filter(([key]) => key.includes(DETACHED_FILE_MARK)).length
  const attachedCount = files.length - detachedCount

  return [
    ...(attachedCount > 0 ? [plural(attachedCount, 'attached file')] : []),
    ...(detachedCount > 0 ? [`the removal of ${plural(detachedCount, 'file')}`] : []),
  ]
}
