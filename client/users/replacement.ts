// Replaces a user's identity with a new one, for example after a device has been stolen. The user's
// documents move to the new identity first, and the edge's user directory changes last. The old
// identity thus keeps working until the last step, and an interrupted replacement can simply be
// repeated. See docs/decisions/0012-users.md.
//
// An *open* edge admits everyone and has no directory, so there a replacement only moves the
// documents and changes this device's key.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { identityError } from '../../protocol/core/base/identity-errors.ts'
import { orAborted } from '../../protocol/core/base/promises.ts'
import {
  checkOptions,
  type EdgeAccess,
  getFeatureHost,
  type IdentitySecret,
  type PeerId,
  type Waypost,
} from '../core/index.ts'
import { getAccount, getReplacement, type OpenIdentity } from '../core/internals.ts'
import { type DocumentMover, getUsers, request } from './index.ts'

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
  waypost: Waypost,
  options: ReplaceOptions,
  loadMover: () => Promise<DocumentMover | undefined>,
): Promise<ReplaceResult> {
  checkOptions('replaceIdentity', options, ['secret'])
  const host = getFeatureHost(waypost, 'users')
  const { edge, signal } = host
  const account = getAccount(host)
  const { replaceIdentity, connectAs } = getReplacement(host)

  const usesServerSecret = options.secret === undefined && account.login !== undefined
  if (!usesServerSecret && typeof options.secret !== 'function') {
    throw new TypeError('replaceIdentity: secret must be a function')
  }

  const moveDocuments = await loadMover()
  signal.throwIfAborted()

  if (replaceIdentity === undefined) {
    throw new WaypostError('not-allowed', 'only a persistent identity can be replaced')
  }

  // With `auth`, the server ends the user's other logins, and can supply the next secret.
  const serverAnswer = await account.login?.beginReplacement({ wantsSecret: usesServerSecret })
  const secret = options.secret ?? (serverAnswer?.secret as IdentitySecret)

  // This device must be *enrolled* (listed in the directory) before it can replace the identity.
  // That may have failed earlier, if a stolen device had used up the user's storage budget at the
  // edge. Beginning the replacement has granted some more, so we try again.
  const users = getUsers(waypost)
  if (account.hasToken) {
    await users.requireEnrolment()
  }

  const isEnrolled = (await users.enrolment()) !== undefined
  if (isEnrolled) {
    await requireRightToReplace(edge)
  } else {
    await requireOpenEdge(edge)
  }

  const switchTo = async (next: OpenIdentity): Promise<ReplaceResult> => {
    const moved = await moveDocuments?.(waypost, next)

    // Connecting as the next identity with `replace` is what changes the directory.
    const noteOption = moved === undefined ? {} : { note: DOCUMENTS_MOVED_NOTE }
    const replace = isEnrolled ? ({ identity: true, ...noteOption } as const) : undefined
    const successor = await connectAs(next, replace)

    try {
      await moved?.finish(successor)
    } finally {
      await successor.close()
    }

    return { id: next.identity.id, lost: moved?.lost ?? [], unrotated: moved?.unrotated ?? [] }
  }

  // Earlier attempts that were abandoned may have moved some documents to their own identities.
  const getSecret = () => orAborted(Promise.resolve(secret()), signal)
  const replacing = replaceIdentity(getSecret, switchTo, serverAnswer?.abandoned)

  // The edge closes this client as soon as the directory has the new identity. We delay the closing
  // until we have finished, because the application may react to it by leaving the page.
  host.onClose(() => Promise.allSettled([replacing]))
  const result = await replacing
  void account.close(identityError('identity-replaced', 'this identity has been replaced'))

  return result
}

/**
 * Rejects unless the user's token allows replacing the identity. We check that in advance, because
 * the documents move before the edge sees the replacement. A refusal at that point would leave them
 * with a key that the edge does not accept.
 */
async function requireRightToReplace(edge: EdgeAccess): Promise<void> {
  const init = { withNewToken: true }
  const { mayReplace } = await request<{ mayReplace: boolean }>(edge, 'v1/devices', init)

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
