// Signs a device out, which deletes its persistent identity and everything that it has stored.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { plural } from '../../../protocol/core/base/format.ts'
import { sleep, withDeadline } from '../../../protocol/core/base/promises.ts'
import type { SignOutOptions } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import { checkOptions } from '../base/options.ts'
import { announceDeletion, signedOutError } from './announcements.ts'
import { storageOfKey } from './key-storage.ts'
import type { SignOutClient, SignOutHooks } from './open-identity.ts'
import {
  BOOKKEEPING_MARK,
  DETACHED_FILE_MARK,
  documentIdInKey,
  OUTGOING_MAIL_FOLDER,
  QUEUED_FILES_FOLDER,
  type Storage,
  storageOfFeature,
  UNSENT_EDITS_FOLDER,
  UNSENT_POSTS_FOLDER,
} from './storage.ts'
import { type IdentityLocation, readIdentity, withUnlocked } from './stored-identity.ts'

/** A client's hold on its identity. */
interface IdentityHandle {
  /** Keeps the client from closing when the identity's deletion is announced. */
  stopWatching(): void
  /** Closes the client's connection to the identity's database. */
  release(): Promise<void>
}

/**
 * Waits for unsent work, removes this device at the edge, deletes the identity, and closes the
 * client. Closing comes last, because an application may navigate away as soon as that happens.
 *
 * Rejects with `unsent-work` if some work is still unsent at the timeout. The application may then
 * ask its user, and call this again with `discardUnsent`.
 */
export async function signOut(
  location: IdentityLocation,
  client: SignOutClient,
  identityHandle: IdentityHandle,
  options: SignOutOptions = {},
): Promise<void> {
  checkOptions('signOut', options, ['discardUnsent', 'timeoutMs'])

  const { device, name } = location
  const { login } = client.parts

  const waitsForUnsent = options.discardUnsent !== true
  if (waitsForUnsent && (await readIdentity(device, name)) !== undefined) {
    await waitForUnsentWork(location, client, options.timeoutMs)
  }

  const removeDevice = async () => {
    // Close the clients in other tabs first. The removal at the edge would close them too, but
    // with the misleading reason `device-removed`.
    identityHandle.stopWatching()
    announceDeletion(device, name)
    await waitBestEffort(client.features?.extensions.leave?.())
  }

  if (login === undefined) {
    await removeDevice()
  } else {
    // The login runs this just before it ends, because the request to the edge still needs a token.
    await login.signOut(removeDevice)
  }

  try {
    await identityHandle.release()
    await device.erase(name)

    // Announce it again, for clients that have opened the identity since the first announcement.
    announceDeletion(device, name)
  } finally {
    await client.close(signedOutError())
  }
}

async function waitForUnsentWork(
  location: IdentityLocation,
  client: SignOutClient,
  timeoutMs: number | undefined,
): Promise<void> {
  try {
    await withUnlocked(location, async ({ id, storage }) => {
      await waitUntilSent(client, await storageOfKey(storage, id), timeoutMs)
    })
  } catch (error) {
    // If the login cannot be ended anyway, we report that instead. Otherwise the user might agree
    // to discard their work, only to find that they cannot sign out.
    await client.parts.login?.assertCanSignOut()
    throw error
  }
}

const OPTIONAL_STEP_TIMEOUT_MS = 3_000

/**
 * Resolves when the step has succeeded, has failed, or has taken too long. What we tell the edge is
 * optional, because a client that has no login to end must be able to sign out while it is offline.
 */
async function waitBestEffort(
  step: Promise<unknown> | undefined,
  timeoutMs = OPTIONAL_STEP_TIMEOUT_MS,
): Promise<void> {
  const stopWaiting = () => {}
  await withDeadline(Promise.allSettled([step]), timeoutMs, stopWaiting)
}

// ---- unsent work --------------------------------------------------------------------------------
//
// We first wait until the document edits and the mail in the storage have been sent, so that none
// is lost. We read the features' folders directly, because this page may not have loaded those
// features.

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
async function waitUntilSent(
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
    if (unsent.length === 0 && [...client.unsavedEditChecks].some((hasEdits) => hasEdits())) {
      unsent = ['edits that it could not store']
    }

    if (unsent.length === 0) {
      return
    }
  } while (nowMs() < deadlineMs && !client.isClosed)

  const description = new Intl.ListFormat('en').format(unsent)
  throw new WaypostError('unsent-work', `this device has not yet sent ${description}`, {
    hint: 'They need a connection, and the right to write. Ask the user whether to lose them with `signOut({ discardUnsent: true })`.',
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
  const { length: postCount } = await getStorage('documents').list(UNSENT_POSTS_FOLDER)
  const posts = postCount > 0 ? plural(postCount, 'post') : undefined

  return [...edits, posts, mail, ...uploads].filter((phrase) => phrase !== undefined)
}

async function describeUnsentEdits(getStorage: (feature: string) => Storage): Promise<string[]> {
  // Edits that a feature has marked as its own bookkeeping are not worth waiting for.
  const pending = await getStorage('documents').list(UNSENT_EDITS_FOLDER)
  const edits = pending.filter(([key]) => !key.includes(BOOKKEEPING_MARK))
  const documentIds = new Set(edits.map(([key]) => documentIdInKey(key)))

  return documentIds.size > 0 ? [`edits to ${plural(documentIds.size, 'document')}`] : []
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
