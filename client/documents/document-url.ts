// The URLs of documents. A URL carries its secret in the fragment, which browsers never send to a
// server.
//
// There are three forms. Brackets stand for base64url, and the *seed* is an invitation's secret.
//
//   a document          #waypost=[id]
//   a room's document   #waypost=[id].[room name]
//   an invitation       #waypost=[id, seed, document name]

import { concat, utf8 } from '../../protocol/core/base/bytes.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'

const FRAGMENT_PREFIX = '#waypost='
/** Longer names are shortened, to keep invite URLs easy to send. */
const NAME_LENGTH_MAX = 128
/** An invitation consists of the document's id, the invitation's seed, and then the name. */
const ID_AND_SEED_BYTES = 2 * SIZES.hash

export interface DocumentUrl {
  readonly id: Uint8Array
  /** The secret of an invitation. */
  readonly seed?: Uint8Array
  /** The document's name, which an invitation carries for the guest's list. */
  readonly name?: string
  /** The room, if it is a room's document. */
  readonly room?: string | undefined
}

/** Turns an id that we have encoded ourselves back into bytes. Use `parseUrl` for user input. */
export function parseId(id: string): Uint8Array {
  return fromBase64url(id) ?? NO_BYTES
}

/** In a browser, the URL points to the current page. */
export function formatUrl({ id, seed, name = '', room }: DocumentUrl): string {
  const page = globalThis.location?.href.split('#')[0] ?? ''
  if (room !== undefined) {
    return `${page}${FRAGMENT_PREFIX}${toBase64url(id)}.${toBase64url(utf8(room))}`
  }

  if (seed === undefined) {
    return page + FRAGMENT_PREFIX + toBase64url(id)
  }

  const invitation = concat([id, seed, utf8(name.slice(0, NAME_LENGTH_MAX))])
  return page + FRAGMENT_PREFIX + toBase64url(invitation)
}

/** Returns undefined if the text is a document name rather than a URL. */
export function parseUrl(text: string): DocumentUrl | undefined {
  // Email clients may percent-encode the equals sign.
  const payload = text.replace('#waypost%3D', FRAGMENT_PREFIX).split(FRAGMENT_PREFIX)[1]

  // Reject other URLs and fragments below, instead of opening an empty document with that name.
  const looksLikeUrl = /^(#|https?:\/\/)/.test(text)
  if (payload === undefined && !looksLikeUrl) {
    return undefined
  }

  const [code = '', roomCode = ''] = payload?.trim().split('.') ?? []
  const bytes = fromBase64url(code)
  const roomBytes = fromBase64url(roomCode)

  // An id alone names a document. Anything longer is an invitation.
  if (bytes?.length === SIZES.hash && roomBytes !== undefined) {
    const room = new TextDecoder().decode(roomBytes)
    return room === '' ? { id: bytes } : { id: bytes, room }
  }

  if (bytes === undefined || bytes.length < ID_AND_SEED_BYTES) {
    throw new WaypostError('invalid-url', 'the document URL is incomplete', {
      hint: `Ask for the whole URL, which ends in ${FRAGMENT_PREFIX} followed by a long code.`,
    })
  }

  const id = bytes.slice(0, SIZES.hash)
  const seed = bytes.slice(SIZES.hash, ID_AND_SEED_BYTES)
  const name = new TextDecoder().decode(bytes.subarray(ID_AND_SEED_BYTES))

  return { id, seed, name: name.slice(0, NAME_LENGTH_MAX) }
}
