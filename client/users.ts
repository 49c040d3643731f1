// The entry point of `waypost/users`. Documents are built on the users feature, so that feature
// cannot import them. This file combines the two for `replaceIdentity()`.

import type { BaseWaypost } from './core/api.ts'
import { loadCode } from './core/base/lazy-code.ts'
import { type ReplaceOptions, type ReplaceResult, runReplacement } from './features/users/api.ts'
import type { DocumentMover } from './features/users/index.ts'
import { getClientEarly } from './runtime/client.ts'

export {
  acceptKey,
  createRecoveryPhrase,
  type Device,
  type DeviceReplacement,
  findUser,
  listDevices,
  onDeviceReplaced,
  type PasskeyOptions,
  passkeySecret,
  type ReplaceOptions,
  type ReplaceResult,
  recoveryPhraseSecret,
  removeDevice,
  signOutEverywhere,
  type User,
  verifyUser,
} from './features/users/api.ts'

/**
 * Replaces the user's identity with a new one, moves the user's documents to it, and makes the old
 * keys worthless. The client then closes, and the next one has the new identity. If the call fails,
 * repeat it.
 *
 * With `auth`, the user must have logged in during the last ten minutes, and all other logins end.
 * On an open edge, the old keys lose only the documents, and you must repeat the call with the same
 * secret on the user's other devices.
 *
 * @throws {WaypostError} `not-allowed` if the login is too old, or `unsupported` if your login
 * handler gets no `loggedInAt`.
 * @example
 * const { lost } = await replaceIdentity(waypost)
 */
export async function replaceIdentity(
  waypost: BaseWaypost,
  options: ReplaceOptions = {},
): Promise<ReplaceResult> {
  const { shared } = getClientEarly(waypost, 'replaceIdentity')
  return shared.closeOnPurpose(runReplacement(waypost, options, loadMover))
}

/** The chunk is empty if the documents feature has been deleted from the repository. */
async function loadMover(): Promise<DocumentMover | undefined> {
  const chunk: { moveDocuments?: DocumentMover } = await loadCode(
    () => import('./startup/document-mover.ts'),
  )
  return chunk.moveDocuments
}
