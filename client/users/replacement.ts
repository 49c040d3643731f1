// Replaces a user's identity. The documents move first and the directory changes last, so the old
// identity keeps working until the last step, and an interrupted replacement can simply be
// repeated. See docs/decisions/0012-users.md.
//
// An open edge has no directory, so there a replacement only moves the documents and changes this
// device's key.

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
import { getAccount, getReplacement } from '../core/internals.ts'
import { type DocumentMover, getUsers, request } from './index.ts'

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
   * then, a thief with the edge's help can still read them.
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

  const isFromServer = options.secret === undefined && account.login !== undefined
  if (!isFromServer && typeof options.secret !== 'function') {
    throw new TypeError('replaceIdentity: secret must be a function')
  }

  const moveDocuments = await loadMover()
  signal.throwIfAborted()

  if (replaceIdentity === undefined) {
    throw new WaypostError('not-allowed', 'only a persistent identity can be replaced')
  }

  // With `auth`, the server ends the user's other logins, and can supply the next secret.
  const issued = await account.login?.beginReplacement({ wantsSecret: isFromServer })
  const secret = options.secret ?? (issued?.secret as IdentitySecret)

  // A thief may have kept this device from enrolling, by using up the user's storage budget.
  // Beginning the replacement has refilled the part for recovery, so we try again.
  const users = getUsers(waypost)
  if (account.hasToken) {
    await users.requireEnrolment()
  }

  const isUser = (await users.enrolment()) !== undefined
  if (isUser) {
    await requireRightToReplace(edge)
  } else {
    await requireOpenEdge(edge)
  }

  // Once the next identity exists, we move the documents to it, and connect with it to change the
  // directory. `abandoned` names the identities of earlier attempts, which may have documents too.
  const replacing = replaceIdentity(
    () => orAborted(Promise.resolve(secret()), signal),
    async (next) => {
      const moved = await moveDocuments?.(waypost, next)

      // The note tells the user's new devices to wait for the list of the moved documents.
      const note = moved && { note: Uint8Array.of(1) }
      const replace = isUser ? ({ identity: true, ...note } as const) : undefined
      const successor = await connectAs(next, replace)
      await Promise.resolve(moved?.finish(successor)).finally(() => successor.close())

      return { id: next.identity.id, lost: moved?.lost ?? [], unrotated: moved?.unrotated ?? [] }
    },
    issued?.abandoned,
  )

  // The edge closes this client during the last step. The application must not hear of that, and
  // leave the page, before we have finished.
  host.onClose(() => Promise.allSettled([replacing]))
  const result = await replacing
  void account.close(identityError('identity-replaced', 'this identity has been replaced'))

  return result
}

/**
 * Checks the token in advance. The documents move before the edge sees the replacement, so a
 * refusal then would leave them with a key that it does not accept.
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

  if (info.isClosed) {
    const message = 'on a closed edge, only a logged-in user can replace an identity'
    throw new WaypostError('not-allowed', message)
  }
}
