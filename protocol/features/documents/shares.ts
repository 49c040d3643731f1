// A share tells a user that an admin has added them to a document. It holds no key: the document's
// ACL already has one for that user, so a share never expires and is useless to anyone else.
//
// The edge stores a share beside the recipient's catalogue, and sends it on the catalogue's socket.
// The recipient deletes the share once the catalogue lists the document, so the limits below apply
// only to documents that have never been opened.

import { utf8 } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { SIZES } from '../../core/crypto/suite.ts'

/** Longer names are shortened in a share. */
export const SHARE_NAME_LENGTH_MAX = 128
/** Maximum size of the encrypted name (`sealed`). Each character takes up to three bytes. */
export const SHARE_BYTES_MAX = SIZES.kemCiphertext + 3 * SHARE_NAME_LENGTH_MAX + SIZES.tag
/**
 * Maximum number of shares for one user. All of them are sent at once, and must stay below the 1
 * MiB that a socket may leave unread.
 */
const SHARES_MAX = 400

/**
 * Returns true if a sender may add another share for a user. `fromSender` counts that sender's
 * shares, and `total` all of the user's.
 *
 * So that one sender cannot take all places, it must stop once it holds a third as many shares as
 * there are places left. For example, a lone sender stops at 100 shares, with 300 places left.
 */
export function mayAddShare(fromSender: number, total: number): boolean {
  const freePlaces = SHARES_MAX - total
  return 3 * fromSender < freePlaces
}

export const SHARE = t.record({
  document: t.base64url(SIZES.hash),
  /** The user id in the sender's token. */
  sender: t.sized(t.text),
  atMs: t.u48,
  /**
   * The document's name, encrypted with HPKE for the recipient's published key. The edge announces
   * that a share has been deleted by sending it again with this field empty.
   */
  sealed: t.rest,
})
export type Share = t.Infer<typeof SHARE>

/** The start of the storage keys of one document's shares, or of all shares. */
export const sharePrefix = (document?: string) =>
  document === undefined ? 'share/' : `share/${document}/`
export const shareKey = ({ document, sender }: Share) => sharePrefix(document) + sender

/** Binds the encrypted name to its document. */
export const shareContext = (document: string) => ({
  info: utf8(`waypost/1 document share ${document}`),
})
