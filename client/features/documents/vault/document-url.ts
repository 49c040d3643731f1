// The URLs of documents. A URL carries its secret in the fragment, which browsers never send to a
// server.
//
// There are three forms. Brackets stand for base64url, and the *seed* is an invitation's secret.
//
//   a document          #waypost=[id]
//   a room's document   #waypost=[id].[room name]
//   an invitation       #waypost=[id, seed, document name]

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { concat, utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import { fromBase64url, toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { SIZES } from '../../../../protocol/core/crypto/suite.ts'

const FRAGMENT_PREFIX = '#waypost='
/** Longer names are shortened, to keep invite URLs easy to send. */
const NAME_LENGTH_MAX = 128
/** An invitation consists of the document's id, the invitation's seed, and then the name. */
const ID_AND_SEED_BYTES = 2 * SIZES.hash

export interface DocumentUrl {
  readonly id: Uint8Array
  /** The secret from which the keys of an invitation are derived. */
  readonly invitationSeed?: Uint8Array
  /** The document's name, which an invitation carries for the guest's list. */
  readonly name?: string
  /** The room, if it is a room's document. */
  readonly room?: string | undefined
}

/** What the application has asked to open: a private document by its name or URL, or a room's. */
export interface DocumentTarget {
  readonly name?: string
  readonly url?: DocumentUrl
  readonly room?: string
  readonly password?: string | undefined
}

export function parseTarget(caller: string, nameOrUrl: unknown): DocumentTarget {
  if (typeof nameOrUrl !== 'string' || nameOrUrl === '') {
    throw new TypeError(`${caller}: expected a name or a URL, as a non-empty string`)
  }

  const url = parseUrl(nameOrUrl)
  if (url?.room !== undefined) {
    const advice = `Use openDocument(waypost.room(${JSON.stringify(url.room)}))`
    throw new TypeError(`${caller}: this is the URL of a room's document. ${advice}`)
  }

  return url === undefined ? { name: nameOrUrl } : { url }
}

/** Turns an id that we have encoded ourselves back into bytes. Use `parseUrl` for user input. */
export function parseId(id: string): Uint8Array {
  return fromBase64url(id) ?? NO_BYTES
}

/** In a browser, the URL points to the current page. */
export function formatUrl({ id, invitationSeed, name = '', room }: DocumentUrl): string {
  const page = globalThis.location?.href.split('#')[0] ?? ''
  if (room !== undefined) {
    return `${page}${FRAGMENT_PREFIX}${toBase64url(id)}.${toBase64url(utf8(room))}`
  }

  if (invitationSeed === undefined) {
    return page + FRAGMENT_PREFIX + toBase64url(id)
  }

  const invitation = concat([id, invitationSeed, utf8(name.slice(0, NAME_LENGTH_MAX))])
  return page + FRAGMENT_PREFIX + toBase64url(invitation)
}

/** Returns undefined if the text is a document name rather than a URL. */
export function parseUrl(text: string): DocumentUrl | undefined {
  // Email clients may percent-encode the equals sign.
  const payload = text.replace('#waypost%3D', FRAGMENT_PREFIX).split(FRAGMENT_PREFIX)[1]

  if (payload !== undefined) {
    return parsePayload(payload.trim())
  }

  // Any other URL is a mistake. Treating it as a name would open an empty document.
  const looksLikeUrl = /^(#|https?:\/\/)/.test(text)
  if (looksLikeUrl) {
    throw incompleteUrlError()
  }

  return undefined
}

/** Parses what follows `#waypost=`. The length of the part before any dot tells the forms apart. */
function parsePayload(payload: string): DocumentUrl {
  const [encodedDocument = '', encodedRoom = ''] = payload.split('.')
  const bytes = fromBase64url(encodedDocument)
  if (bytes === undefined) {
    throw incompleteUrlError()
  }

  const isInvitation = bytes.length >= ID_AND_SEED_BYTES
  if (isInvitation) {
    return parseInvitation(bytes)
  }

  const roomBytes = fromBase64url(encodedRoom)
  if (bytes.length !== SIZES.hash || roomBytes === undefined) {
    throw incompleteUrlError()
  }

  const room = new TextDecoder().decode(roomBytes)
  return room === '' ? { id: bytes } : { id: bytes, room }
}

function parseInvitation(bytes: Uint8Array): DocumentUrl {
  const id = bytes.slice(0, SIZES.hash)
  const invitationSeed = bytes.slice(SIZES.hash, ID_AND_SEED_BYTES)
  const name = new TextDecoder().decode(bytes.subarray(ID_AND_SEED_BYTES))

  return { id, invitationSeed, name: name.slice(0, NAME_LENGTH_MAX) }
}

function incompleteUrlError(): WaypostError {
  return new WaypostError('invalid-url', 'the document URL is incomplete', {
    hint: `Ask for the whole URL, which ends in ${FRAGMENT_PREFIX} followed by a long code.`,
  })
}
