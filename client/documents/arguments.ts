// Validates the arguments of the calls that open a document, and fills in their defaults.

import * as Y from 'yjs'
import { DOCUMENT_PRESENCE_BYTES_MAX } from '../../protocol/documents/limits.ts'
import { checkOptions } from '../core/index.ts'
import { mergePresence } from '../core/internals.ts'
import type { DocumentOptions, PrivateDocumentOptions } from './api.ts'
import { type DocumentUrl, parseUrl } from './document-url.ts'

/** A log entry has 16 bits for the version. */
const VERSION_MAX = 0xffff

const OPTION_NAMES = ['doc', 'initial', 'version', 'listed', 'timeoutMs', 'signal']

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

/** The options of a document, checked and with their defaults. */
export interface DocumentSettings {
  /** The options as the application has passed them. */
  readonly options: DocumentOptions
  readonly initial: ((doc: Y.Doc) => void) | undefined
  /** The option `version`. It has another name, because the list of members has versions too. */
  readonly schema: number
  readonly listed: boolean
}

export function checkSettings(
  caller: 'openDocument' | 'openPrivateDocument',
  options: PrivateDocumentOptions,
  url?: DocumentUrl,
): DocumentSettings {
  const hasOwnPresence = caller === 'openPrivateDocument'
  checkOptions(caller, options, hasOwnPresence ? [...OPTION_NAMES, 'presence'] : OPTION_NAMES)

  const { doc, initial, version = 0, listed = true } = options
  if (doc !== undefined && !(doc instanceof Y.Doc)) {
    throw new TypeError(`${caller}: doc must be a Y.Doc. Is yjs installed twice?`)
  }

  if (initial !== undefined && typeof initial !== 'function') {
    throw new TypeError(`${caller}: initial must be a function`)
  }

  if (!Number.isInteger(version) || version < 0 || version > VERSION_MAX) {
    throw new RangeError(`${caller}: version must be a whole number from 0 to 65535`)
  }

  if (typeof listed !== 'boolean') {
    throw new TypeError(`${caller}: listed must be a boolean`)
  }

  if (options.presence !== undefined) {
    mergePresence({}, options.presence, DOCUMENT_PRESENCE_BYTES_MAX) // Throws if it is invalid.
  }

  // A URL names an existing document, which needs no initial content.
  return { options, initial: url ? undefined : initial, schema: version, listed }
}
