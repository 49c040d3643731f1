// Links to documents. Their secret is in the fragment, which browsers send to no server.

import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { concat, SIZES } from '../../protocol/core/crypto/suite.ts'

const MARK = '#waypost='

export interface DocumentLink {
  readonly id: Uint8Array
  /** The secret of an invitation. */
  readonly seed?: Uint8Array
}

/** In a page, the link opens that page. */
export function formatLink({ id, seed }: DocumentLink): string {
  const page = globalThis.location?.href.split('#')[0] ?? ''
  return page + MARK + toBase64url(seed ? concat([id, seed]) : id)
}

/** Returns undefined if the text is a name. */
export function parseLink(text: string): DocumentLink | undefined {
  // Mail programs may escape the sign.
  const token = text.replace('#waypost%3D', MARK).split(MARK)[1]
  // Another fragment or address must not open an empty document of that name.
  if (token === undefined && !/^(#|https?:\/\/)/.test(text)) return undefined
  const bytes = fromBase64url(token?.trim() ?? '')
  if (bytes?.length === SIZES.hash) return { id: bytes }
  if (bytes?.length === 2 * SIZES.hash)
    return { id: bytes.slice(0, SIZES.hash), seed: bytes.slice(SIZES.hash) }
  throw new RangeError(`this is no complete link to a document. A link ends in ${MARK} and its secret`)
}
