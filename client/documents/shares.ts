// Sends, receives and deletes shares, which tell a user that an admin has added them to a document
// (protocol/documents/shares.ts).
//
// The *catalogue* is the private document that lists the user's other documents. A share holds only
// the document's id, and its name encrypted for the recipient.

import { DOCUMENT_SCOPE } from '../../protocol/core/access/access.ts'
import { tryDecode } from '../../protocol/core/base/basic-codecs.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import { open, seal } from '../../protocol/core/crypto/hpke.ts'
import {
  SHARE,
  SHARE_NAME_LENGTH_MAX,
  type Share,
  shareContext,
  shareKey,
} from '../../protocol/documents/shares.ts'
import type { FeatureHost } from '../core/index.ts'
import { deriveSealingKeyPair, requestDirectory, type UserKeys } from '../users/index.ts'
import type { OpenDocuments } from './open-documents.ts'
import { SHARES_KEY } from './storage-keys.ts'
import type { SocketListener } from './sync-types.ts'

export interface ReceivedShare {
  readonly document: string
  readonly name?: string
  readonly sharedBy: string
  readonly atMs: number
}

export async function putShare(
  { host, edge }: OpenDocuments,
  document: string,
  name: string,
  to: UserKeys,
) {
  const plaintext = utf8(name.slice(0, SHARE_NAME_LENGTH_MAX))
  const body = await seal(host.suite, to.sealingKey, plaintext, shareContext(document))
  if (body === undefined) {
    throw new WaypostError('unverified', `'${to.userId}' has published an invalid key`, {
      hint: 'That user has to replace their identity.',
    })
  }

  // `room` selects the token for the request, which must be the one that covers this document.
  const init = { method: 'PUT', body: body.slice(), room: DOCUMENT_SCOPE + document }
  await requestDirectory(edge, `v1/documents/${document}/shares/${to.id}`, init)
}

/**
 * Given another peer as `recipient`, withdraws the share that this user has sent to it. Without
 * one, deletes all shares of the document that this identity has received.
 */
export async function deleteShare(
  { host, edge }: OpenDocuments,
  document: string,
  recipient = host.self.id,
) {
  const path = `v1/documents/${document}/shares/${recipient}`
  await requestDirectory(edge, path, { method: 'DELETE' })
}

/**
 * Collects the shares that arrive on the catalogue's socket, and stores their names so that they
 * are listed offline too.
 */
export class ShareInbox {
  readonly #host: FeatureHost
  readonly #sharesByKey = new Map<string, Share>()
  #onChange: (() => void) | undefined

  constructor({ host }: OpenDocuments) {
    this.#host = host
  }

  /** Sets the one listener that is called when a share arrives or is deleted. */
  setListener(listener: () => void): void {
    this.#onChange = listener
  }

  /** Wraps the listener of the catalogue's socket, and takes the shares out of its frames. */
  readonly intercept = (listener: SocketListener): SocketListener => ({
    ...listener,
    beginAttempt: () => {
      // The edge sends all shares again on each new connection.
      this.#sharesByKey.clear()
      return listener.beginAttempt()
    },
    onFrame: (frame) => {
      const share = frame.kind === 'share' ? tryDecode(SHARE, frame.payload) : undefined
      if (share === undefined) {
        return listener.onFrame(frame)
      }

      // The edge announces a deletion as a share without content.
      if (share.sealed.length > 0) {
        this.#sharesByKey.set(shareKey(share), share)
      } else {
        this.#sharesByKey.delete(shareKey(share))
      }

      this.#onChange?.()
    },
  })

  /**
   * Resolves to the shares, oldest first. Once the catalogue `isSynced`, the socket has delivered
   * all of them, so we decrypt their names and update the stored list. Until then, we return the
   * stored list as it is.
   */
  async read({ isSynced }: { isSynced: boolean }): Promise<ReceivedShare[]> {
    const { storage, suite } = this.#host
    const encryptedShares = [...this.#sharesByKey.values()].sort((a, b) => a.atMs - b.atMs)
    const bytes = await storage.get(SHARES_KEY)
    const stored = bytes ? (decodeCbor(bytes) as ReceivedShare[]) : []

    if (!isSynced) {
      return stored
    }

    const keys = lazy(() => deriveSealingKeyPair(this.#host))
    const shares: ReceivedShare[] = []

    for (const { document, sender, atMs, sealed } of encryptedShares) {
      const alreadyDecrypted = stored.find(
        (share) => share.document === document && share.atMs === atMs && share.sharedBy === sender,
      )
      if (alreadyDecrypted !== undefined) {
        shares.push(alreadyDecrypted)
        continue
      }

      // A share that does not decrypt is listed without a name, so that the user can dismiss it.
      const name = await open(suite, await keys(), sealed, shareContext(document))
      const share = { document, sharedBy: sender, atMs }
      shares.push(name?.length ? { ...share, name: new TextDecoder().decode(name) } : share)
    }

    // The loop has reused the objects in `stored`, so any other object is a new share.
    const hasNewShare = shares.some((share) => !stored.includes(share))
    if (hasNewShare || shares.length !== stored.length) {
      await storage.commit(new Map([[SHARES_KEY, encodeCbor(shares, 'shares')]]))
    }

    return shares
  }
}
