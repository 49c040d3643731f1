// The URLs of documents. A URL carries its secret in the fragment, which browsers never send to a
// server.

import { concat, utf8 } from '../../protocol/core/base/bytes.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'

const MARK = '#waypost='
/** Longer names are shortened, to keep invite URLs easy to send. */
const NAME_LENGTH_MAX = 128

export interface DocumentUrl {
  readonly id: Uint8Array
  /** The secret of an invitation. */
  readonly seed?: Uint8Array
  /** The document's name, which an invitation carries for the guest's list. */
  readonly name?: string
  /** The room, if it is a room's document. */
  readonly room?: string | undefined
}

/** In a browser, the URL points to the current page. */
export function formatUrl({ id, seed, name = '', room }: DocumentUrl): string {
  const page = globalThis.location?.href.split('#')[0] ?? ''
  if (room !== undefined) {
    return `${page}${MARK}${toBase64url(id)}.${toBase64url(utf8(room))}`
  }

  return (
    page + MARK + toBase64url(seed ? concat([id, seed, utf8(name.slice(0, NAME_LENGTH_MAX))]) : id)
  )
}

/** Returns undefined if the text is a document name rather than a URL. */
export function parseUrl(text: string): DocumentUrl | undefined {
  // Email clients may percent-encode the equals sign.
  const token = text.replace('#waypost%3D', MARK).split(MARK)[1]

  // Reject other URLs and fragments below, instead of opening an empty document with that name.
  if (token === undefined && !/^(#|https?:\/\/)/.test(text)) {
    return undefined
  }

  const [first = '', second = ''] = token?.trim().split('.') ?? []
  const bytes = fromBase64url(first)
  if (bytes?.length === SIZES.hash) {
    const room = new TextDecoder().decode(fromBase64url(second))
    return room === '' ? { id: bytes } : { id: bytes, room }
  }

  if (bytes === undefined || bytes.length < 2 * SIZES.hash) {
    throw new WaypostError('invalid-url', 'the document URL is incomplete', {
      hint: `Ask for the whole URL, which ends in ${MARK} followed by a long code.`,
    })
  }

  const name = new TextDecoder().decode(bytes.subarray(2 * SIZES.hash)).slice(0, NAME_LENGTH_MAX)
  return { id: bytes.slice(0, SIZES.hash), seed: bytes.slice(SIZES.hash, 2 * SIZES.hash), name }
}
