// What happens to a persistent identity after it has been created: its key may be replaced, and the
// user may sign out. This file defines how the storage is divided between keys, tells other tabs
// about both events, and waits for unsent work before a sign-out.
//
// A replacement keeps the identity's name and database, and exchanges only the *root*, the seed of
// its keys. The former roots stay in the storage, so that this device can still move a document
// that only it knows to the new key.
//
// Most stored data, such as mail sessions, is valid for only one key. The first key stores it at
// the top level, and each later key in a folder of its own. A tab that is still closing with the
// old key therefore cannot overwrite the data of the new one.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import { sleep, withDeadline } from '../../../protocol/core/base/promises.ts'
import { nowMs } from '../base/clock.ts'
import { openTabChannel } from '../base/platform.ts'
import type { Database, Device } from './encrypted-storage.ts'
import type { ManagedClient } from './identity.ts'
import { type Changes, type Storage, storageBelow } from './storage.ts'

// The next four constants are prefixes of storage keys, each followed by a peer id.

/** The root of a key that has been replaced. */
export const FORMER = 'identity/former/'
/** The root that an unfinished replacement was moving documents to. */
export const ATTEMPTED = 'identity/attempted/'
/** Marks a key that the edge has refused, so that the next `connect()` calls `secret()` again. */
export const OUTDATED = 'identity/outdated/'

/**
 * Marks the identity's first key, whose data is not in a folder. If `secret()` gives a wrong
 * answer, another key replaces it for a while. The mark lets it find its data again when it
 * returns.
 */
export const FIRST = 'identity/first/'

/**
 * The data that belongs to the user rather than to one key: documents, blocked peers, and the keys
 * of other users.
 */
const USER_DATA = /^(identity|connections|blocked|documents|users\/[^/]+\/pins)\//
const keyFolder = (id: string) => `key ${id}/`

/** Returns the storage of one of the identity's keys. */
export async function storageOfKey(storage: Storage, id: string, hasFormer: boolean) {
  const isFirstKey = !hasFormer || (await storage.get(FIRST + id)) !== undefined
  return isFirstKey ? storage : storageBelow(storage, keyFolder(id), USER_DATA)
}

/** Returns the changes that delete all data that the key with this id cannot use. */
export async function leftoverDeletions(storage: Storage, id: string): Promise<Changes> {
  const isUsable = (key: string) => {
    const isLastingUserData = USER_DATA.test(key) && !key.startsWith(ATTEMPTED)
    return isLastingUserData || key.startsWith(keyFolder(id))
  }

  const entries = await storage.list('')
  const unusable = entries.filter(([key]) => !isUsable(key))
  return new Map(unusable.map(([key]) => [key, undefined]))
}

// ---- telling other tabs -------------------------------------------------------------------------

/** The message that `announce` sends in place of an id if the identity has been deleted. */
const DELETED = ''

const openIdentityChannel = (device: Device, name: string) =>
  openTabChannel(`waypost identity ${name} ${device.where}`)

/**
 * Tells the identity's clients in all tabs (in Node: in this process) that it now has this id, or
 * that it has been deleted.
 */
export function announce(device: Device, name: string, id?: string): void {
  const channel = openIdentityChannel(device, name)
  channel?.postMessage(id ?? DELETED)
  channel?.close()
}

/**
 * Watches for the identity to be replaced, deleted or evicted. `ended` then resolves to the error
 * with which the clients with this id must close.
 */
export function watchEnd(device: Device, database: Database, name: string, id: string) {
  const channel = openIdentityChannel(device, name)

  // In Node, the channel must not keep the process alive.
  const nodeChannel = channel as { unref?: () => void } | undefined
  nodeChannel?.unref?.()

  const ended = new Promise<WaypostError>((resolve) => {
    if (channel !== undefined) {
      channel.onmessage = ({ data: currentId }) => {
        if (currentId !== id) {
          resolve(currentId === DELETED ? signedOutError() : replacedError())
        }
      }
    }

    database.onEvicted = resolve
  })

  const stop = () => {
    channel?.close()
    delete database.onEvicted
  }

  return { ended, stop }
}

export const signedOutError = () =>
  new WaypostError('signed-out', 'the user has signed out', { hint: 'Show your sign-in page.' })

export const replacedError = () =>
  identityError('identity-replaced', 'this identity has been replaced')

// ---- signing out --------------------------------------------------------------------------------

/**
 * The default for how long `signOut()` waits for unsent work. An open document sends its edits
 * within five seconds.
 */
const SIGN_OUT_WAIT_MS = 7_000
const UNSENT_POLL_MS = 100
/** How long `signOut()` waits for each of its optional steps at the edge. */
const EDGE_WAIT_MS = 3_000

/**
 * Waits for a step that needs the edge, but goes on without it, because signing out must also work
 * offline.
 */
export const attemptAtEdge = (step: Promise<unknown> | undefined, ms = EDGE_WAIT_MS) =>
  withDeadline(Promise.allSettled([step]), ms, () => {})

/**
 * Resolves when the storage holds no edits or mail that exist only on this device. Rejects if some
 * remain after the timeout.
 */
export async function waitUntilSent(
  client: ManagedClient,
  storage: Storage,
  timeoutMs = SIGN_OUT_WAIT_MS,
): Promise<void> {
  const hooks = client.features?.extensions
  const storageOf = (feature: string) =>
    storageBelow(storage, `${feature}/${client.parts.network}/`)

  // If this page has the mail feature, it describes the unsent mail. Otherwise, another page of the
  // site may have left some. We cannot tell which of those messages were sent, so we count every
  // stored one as unconfirmed.
  const describeMail = async () => {
    if (hooks?.describeUnsent !== undefined) {
      return hooks.describeUnsent(storageOf)
    }

    const { length } = await storageOf('mail').list('plaintext/')
    return length > 0 ? pluralize(length, 'unconfirmed message') : undefined
  }

  const deadlineMs = nowMs() + timeoutMs

  // Make the features send what they have, and then poll the storage until nothing is left.
  await Promise.all([
    attemptAtEdge(hooks?.flush?.(), Math.min(EDGE_WAIT_MS, timeoutMs)),
    attemptAtEdge(hooks?.flushReceipts?.(), timeoutMs),
  ])

  let unsent: string
  do {
    // The first pause lets the features store what the application did just before signing out.
    await sleep(UNSENT_POLL_MS)

    const edits = await describeUnsentEdits(storageOf('documents'))
    const mail = await describeMail()
    unsent = [...edits, mail].filter(Boolean).join(' and ')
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
  const pending = await documents.list('pending/')

  // A key with a '~' holds bookkeeping rather than an edit.
  const edits = pending.filter(([key]) => !key.includes('~'))
  const documentIds = new Set(edits.map(([key]) => key.split('/')[1]))

  // A mail history is stored as a document, but the user does not know it as one.
  const histories = await documents.list('history/')
  const unsentHistories = histories.filter(([key]) => documentIds.has(key.split('/')[1]))
  const editedCount = documentIds.size - unsentHistories.length

  return [
    ...(editedCount > 0 ? [`edits to ${pluralize(editedCount, 'document')}`] : []),
    ...(unsentHistories.length > 0 ? ['changes to the message history'] : []),
  ]
}

function pluralize(count: number, noun: string): string {
  return `${count} ${noun}${count > 1 ? 's' : ''}`
}
