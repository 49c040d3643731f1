// Replaces a user's identity. The documents move first and the directory changes last, so the old
// identity keeps working until the last step, and an interrupted replacement can simply be
// repeated. See docs/decisions/0047-identity-secrets.md.
//
// An open edge has no directory, so there a replacement only moves the documents and changes this
// device's key.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { orAborted } from '../../protocol/core/base/promises.ts'
import {
  checkOptions,
  type EdgeAccess,
  hostOf,
  type IdentitySecret,
  type PeerId,
  type Waypost,
} from '../core/index.ts'
import { type DocumentMover, request, usersOf } from './index.ts'

/** The options of `replaceIdentity()`. */
export interface ReplaceOptions {
  /**
   * Returns the new secret. From now on, `identity.secret` must return the same on the user's other
   * devices.
   */
  readonly secret: IdentitySecret
  /** `moveDocuments` from `waypost/documents`, or `false` to leave the user's documents behind. */
  readonly documents: DocumentMover | false
}

/**
 * Replaces the user's identity with one from a new secret, and makes the old keys worthless. The
 * client then closes with `identity-replaced`, and the next `connect()` has the new identity. If
 * the call fails, repeat it.
 *
 * On an open edge, the old keys lose only the documents, and you must repeat the call with the same
 * secret on the user's other devices.
 *
 * @returns the new id and two lists of document URLs. Those in `lost` could not be moved. Those in
 * `unrotated` have moved, but an admin has yet to change their keys, so a thief with the edge's
 * help can still read them.
 * @example
 * const { lost } = await replaceIdentity(waypost, {
 *   secret: () => fetch('/api/new-secret'),
 *   documents: moveDocuments,
 * })
 */
export async function replaceIdentity(
  waypost: Waypost,
  options: ReplaceOptions,
): Promise<{ id: PeerId; lost: string[]; unrotated: string[] }> {
  checkOptions('replaceIdentity', options, ['secret', 'documents'])
  if (typeof options?.secret !== 'function')
    throw new TypeError('replaceIdentity: secret must be a function')
  const { secret, documents } = options
  if (typeof documents !== 'function' && documents !== false)
    throw new TypeError(
      "replaceIdentity: documents must be `moveDocuments` from 'waypost/documents', or false",
    )
  const { client, edge, signal, onClose } = hostOf(waypost, 'users')
  signal.throwIfAborted()
  if (client.replaceIdentity === undefined)
    throw new WaypostError('not-allowed', 'only a persistent identity can be replaced')
  const isUser = (await usersOf(waypost).enrolment()) !== undefined
  await (isUser ? checkToken(edge) : checkOpen(edge))
  const replacing = client.replaceIdentity(
    () => orAborted(Promise.resolve(secret()), signal),
    async (next) => {
      const moved = documents ? await documents(waypost, next) : undefined
      // The note tells the user's new devices to wait for the list of the moved documents.
      const note = moved && { note: Uint8Array.of(1) }
      const successor = await client.connectAs(
        next,
        isUser ? { identity: true, ...note } : undefined,
      )
      await Promise.resolve(moved?.finish(successor)).finally(() => successor.close())
      return { id: next.identity.id, lost: moved?.lost ?? [], unrotated: moved?.unrotated ?? [] }
    },
  )
  // The edge closes this client during the last step. The application must not hear of that, and
  // leave the page, before we have finished.
  onClose(() => Promise.allSettled([replacing]))
  const result = await replacing
  void client.close(new WaypostError('identity-replaced', 'this identity has been replaced'))
  return result
}

/**
 * The documents move before the edge sees the replacement, so a refusal then would leave them with
 * a key that it does not accept.
 */
async function checkToken(edge: EdgeAccess): Promise<void> {
  if (
    (await request<{ mayReplace: boolean }>(edge, 'v1/devices', { withNewToken: true })).mayReplace
  )
    return
  throw new WaypostError(
    'not-allowed',
    'replacing an identity needs a token with `mayReplaceIdentity: true`',
  )
}

async function checkOpen(edge: EdgeAccess): Promise<void> {
  const info = await edge.info()
  if (info === undefined)
    throw new WaypostError('edge-unreachable', `${edge.url.origin} did not answer`)
  if (info.isClosed)
    throw new WaypostError(
      'not-allowed',
      'on a closed edge, only a logged-in user can replace an identity',
    )
}
