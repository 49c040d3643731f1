// Validates the arguments of `openDocument()`, and fills in the defaults of its options.

import * as Y from 'yjs'
import { isReservedName, isRoomName } from '../../protocol/core/base/names.ts'
import type { PasswordScope } from '../../protocol/documents/crypto/password.ts'
import { DOCUMENT_PRESENCE_BYTES_MAX } from '../../protocol/documents/limits.ts'
import { checkOptions } from '../core/index.ts'
import { mergePresence } from '../core/internals.ts'
import type { DocumentOptions } from './api.ts'
import { type DocumentUrl, parseUrl } from './document-url.ts'

/** A log entry has 16 bits for the version. */
const VERSION_MAX = 0xffff

const OPTION_NAMES = [
  'password',
  'doc',
  'initial',
  'version',
  'listed',
  'presence',
  'timeoutMs',
  'signal',
]

/** What the application has asked to open. The URL of a room's document has a `room` too. */
export interface DocumentTarget {
  readonly name?: string
  readonly url?: DocumentUrl
  readonly room?: string | undefined
}

export function parseTarget(document: unknown): DocumentTarget {
  if (typeof document === 'string' && document !== '') {
    const url = parseUrl(document)
    return url === undefined ? { name: document } : { url, room: url.room }
  }

  const room = (document as DocumentTarget | undefined)?.room
  if (typeof room !== 'string' || !isRoomName(room) || isReservedName(room)) {
    throw new TypeError(
      "openDocument: expected a name or a URL, as a non-empty string, or { room } with a room's name",
    )
  }

  return { room }
}

/** The same password leads to a different document for each name, and for each room. */
export function toPasswordScope({ name = '', room }: DocumentTarget): PasswordScope {
  return room === undefined ? name : { room }
}

/** The options of `openDocument()`, checked and with their defaults. */
export interface DocumentSettings {
  /** The options as the application has passed them. */
  readonly options: DocumentOptions
  readonly password: string | undefined
  /** The application's own Y.Doc, or else a new one. */
  readonly doc: Y.Doc
  readonly initial: ((doc: Y.Doc) => void) | undefined
  /** The option `version`. It has another name, because the list of members has versions too. */
  readonly schema: number
  readonly listed: boolean
}

export function checkSettings(options: DocumentOptions, url?: DocumentUrl): DocumentSettings {
  checkOptions('openDocument', options, OPTION_NAMES)

  const { password, doc = new Y.Doc(), initial, version = 0, listed = true } = options

  // Reject `password: undefined`, which would silently open a private document instead of the
  // shared one.
  const isPassword = typeof password === 'string' && password !== ''
  const isPasswordUsable = isPassword && url === undefined
  if ('password' in options && !isPasswordUsable) {
    throw new TypeError(
      'openDocument: password must be a non-empty string, and cannot be combined with a URL',
    )
  }

  if (!(doc instanceof Y.Doc)) {
    throw new TypeError('openDocument: doc must be a Y.Doc. Is yjs installed twice?')
  }

  if (initial !== undefined && typeof initial !== 'function') {
    throw new TypeError('openDocument: initial must be a function')
  }

  if (!Number.isInteger(version) || version < 0 || version > VERSION_MAX) {
    throw new RangeError('openDocument: version must be a whole number from 0 to 65535')
  }

  if (typeof listed !== 'boolean') {
    throw new TypeError('openDocument: listed must be a boolean')
  }

  if (options.presence !== undefined) {
    mergePresence({}, options.presence, DOCUMENT_PRESENCE_BYTES_MAX) // Throws if it is invalid.
  }

  // A URL names an existing document, which needs no initial content.
  return { options, password, doc, initial: url ? undefined : initial, schema: version, listed }
}
