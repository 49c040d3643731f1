// Turns the `initial` option of `openDocument()` into a Yjs update.

import * as Y from 'yjs'
import type { Hash } from '../../protocol/core/crypto/suite.ts'

/**
 * Builds the initial content with a Yjs client id derived from the content's hash. All devices then
 * produce the same update, so the content is not duplicated.
 */
export async function initialUpdate(
  hash: Hash,
  initial: (doc: Y.Doc) => void,
): Promise<Uint8Array> {
  const buildUpdate = (clientID: number) => {
    const doc = Object.assign(new Y.Doc(), { clientID })
    initial(doc)
    return Y.encodeStateAsUpdate(doc)
  }

  // The content is built twice: with a fixed id to get its hash, and then with the derived id.
  const digest = await hash.sha256(buildUpdate(0))
  const clientId = new DataView(digest.buffer, digest.byteOffset).getUint32(0)

  return buildUpdate(clientId)
}
