// Replaces a user's identity with a new one, for example after a device has been stolen. The user's
// documents move to the new identity first, and the edge's user directory changes last. The old
// identity thus keeps working until the last step, and an interrupted replacement can simply be
// repeated. See docs/decisions/0012-users.md.
//
// An open edge has no directory, so there a replacement only moves the documents and changes this
// device's key.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import { orAborted } from '../../../protocol/core/base/promises.ts'
import {
  type BaseWaypost,
  checkOptions,
  type EdgeAccess,
  type FeatureHost,
  getAccount,
  getFeatureHost,
  getReplacement,
  type IdentitySecret,
  type OpenIdentity,
  type PeerId,
  whenReady,
} from '../../host/index.ts'
import { type DocumentMover, getUsers, requestDirectory } from './index.ts'

/** The edge keeps this for the user's other devices, which then wait for the moved documents. */
const DOCUMENTS_MOVED_NOTE = /* @__PURE__ */ Uint8Array.of(1)

/** The options of `replaceIdentity()`. */
export interface ReplaceOptions {
  /**
   * Returns the new secret, which the user's other devices must use from now on. With `auth`, the
   * default is the next secret from your server.
   */
  readonly secret?: IdentitySecret
}

/** What `replaceIdentity()` resolves to. */
export interface ReplaceResult {
  /** The id of the new identity. */
  readonly id: PeerId
  /** The URLs of the documents that could not be moved. */
  readonly lost: string[]
  /**
   * The URLs of the documents that have moved, but whose keys an admin has yet to change. Until
   * then, someone who has the old identity can still read them, if the edge helps.
   */
  readonly unrotated: string[]
}

/** Implements `replaceIdentity()`, which passes the code that moves the documents. */
export async function runReplacement(
  waypost: BaseWaypost,
  options: ReplaceOptions,
  loadMover: () => Promise<DocumentMover | undefined>,
): Promise<ReplaceResult> {
  checkOptions('replaceIdentity', options, ['secret'])
  await whenReady(waypost, 'replaceIdentity')

  const host = getFeatureHost(waypost, 'users')
  const account = getAccount(host)

  // A client has a login if the application uses `auth`. Its server can then supply the secret.
  const usesServerSecret = options.secret === undefined && account.login !== undefined
  if (!usesServerSecret && typeof options.secret !== 'function') {
    throw new TypeError('replaceIdentity: secret must be a function')
  }

  const moveDocuments = await loadMover()
  host.signal.throwIfAborted()

  // This function derives the new identity from a secret, and passes it to a callback. Once that
  // has succeeded, it stores the new identity on this device in place of the old one.
  const { replaceIdentity: withNewIdentity } = getReplacement(host)
  if (withNewIdentity === undefined) {
    throw new WaypostError('not-allowed', 'only a persistent identity can be replaced', {
      hint: 'Connect with `auth` or an `identity`.',
    })
  }

  // The server first ends the user's other logins, so that a thief cannot interfere.
  const serverAnswer = await account.login?.beginReplacement({ wantsSecret: usesServerSecret })

  // Without `options.secret` there is a login (see the check above), so the server has answered.
  const secret = options.secret ?? (serverAnswer?.getSecret as IdentitySecret)
  const getSecret = () => orAborted(Promise.resolve(secret()), host.signal)

  // An attempt that was never finished may have moved some documents to the identity that it made.
  const abandonedSecrets = serverAnswer?.abandoned

  const { hasDirectory } = await checkMayReplace(host)
  const replacing = withNewIdentity(
    getSecret,
    (newIdentity) => switchTo(host, newIdentity, { hasDirectory, moveDocuments }),
    abandonedSecrets,
  )

  // The edge closes this client as soon as the directory has the new identity. We delay the closing
  // until we have finished, because the application may react to it by leaving the page.
  host.onClose(() => Promise.allSettled([replacing]))
  const result = await replacing
  void account.close(identityError('identity-replaced', 'this identity has been replaced'))

  return result
}

interface SwitchOptions {
  readonly hasDirectory: boolean
  /** Undefined if the application does not use documents. */
  readonly moveDocuments: DocumentMover | undefined
}

/** Moves the documents, and then makes the directory name the new identity. */
async function switchTo(
  host: FeatureHost,
  newIdentity: OpenIdentity,
  { hasDirectory, moveDocuments }: SwitchOptions,
): Promise<ReplaceResult> {
  const move = await moveDocuments?.(host.waypost, newIdentity)

  // Connecting with the option `replace` enters the new identity in the directory, in place of the
  // old one. This step cannot be undone.
  const replaceOption = move ? { identity: true, note: DOCUMENTS_MOVED_NOTE } : { identity: true }
  const { connectAs } = getReplacement(host)
  const newClient = await connectAs(newIdentity, hasDirectory ? replaceOption : undefined)

  try {
    await move?.finish(newClient)
  } finally {
    await newClient.close()
  }

  return { id: newIdentity.identity.id, lost: move?.lost ?? [], unrotated: move?.unrotated ?? [] }
}

/**
 * Rejects unless a replacement is allowed, which it is in two cases:
 * - The directory lists our user, and our token has the right to replace (`hasDirectory` is true).
 * - The edge is open (`hasDirectory` is false).
 */
async function checkMayReplace(host: FeatureHost): Promise<{ readonly hasDirectory: boolean }> {
  const users = getUsers(host.waypost)

  // Entering this device in the directory may have failed earlier, if a stolen device had used up
  // the user's allowance. Beginning the replacement has granted some more, so we try again.
  if (getAccount(host).hasToken) {
    await users.enrolUnlessListed()
  }

  // We have no entry on an open edge, or if our token names no user.
  const hasEntry = (await users.getOwnEntry()) !== undefined
  if (hasEntry) {
    await requireRightToReplace(host.edge)
  } else {
    await requireOpenEdge(host.edge)
  }

  return { hasDirectory: hasEntry }
}

/**
 * Rejects unless the user's token allows replacing the identity. We check that in advance, because
 * the documents move before the edge sees the replacement. A refusal at that point would leave them
 * with a key that the edge does not accept.
 */
async function requireRightToReplace(edge: EdgeAccess): Promise<void> {
  // The edge states that right together with the list of devices. We ask with a new token, because
  // the application may grant it only for the replacement.
  const init = { withNewToken: true }
  const { mayReplace } = await requestDirectory<{ mayReplace: boolean }>(edge, 'v1/devices', init)

  if (!mayReplace) {
    const message = 'replacing an identity needs a token with `mayReplaceIdentity: true`'
    throw new WaypostError('not-allowed', message)
  }
}

async function requireOpenEdge(edge: EdgeAccess): Promise<void> {
  const info = await edge.info()
  if (info === undefined) {
    throw new WaypostError('edge-unreachable', `${edge.url.origin} did not answer`)
  }

  if (info.checksAccess) {
    const message = 'on a closed edge, only a logged-in user can replace an identity'
    throw new WaypostError('not-allowed', message)
  }
}
