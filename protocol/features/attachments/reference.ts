// Validates the reference of an attachment. References come from other users, so no field can be
// trusted: the ids become parts of a URL, and the name and the type end up in the page.

import { inertType, safeFileName } from '../../core/base/file-labels.ts'
import { fromBase64url } from '../../core/base/formats/encoding.ts'
import { jsonFields } from '../../core/base/formats/parsing.ts'
import { isRoomName } from '../../core/base/names.ts'
import { SIZES } from '../../core/crypto/suite.ts'
import { ATTACHMENT_BYTES_MAX, ATTACHMENT_ID_BYTES } from './limits.ts'

/** Where the edge stores an attachment. */
export interface AttachmentAddress {
  readonly id: string
  /** The id of the document that it belongs to, if any. */
  readonly document?: string | undefined
  /** The room that this document belongs to, if any. */
  readonly room?: string | undefined
}

export interface ParsedReference extends AttachmentAddress {
  readonly name: string
  readonly type: string
  readonly size: number
  readonly key: Uint8Array
  readonly hash: Uint8Array
}

/** Returns undefined unless the value is a reference. The name and the type are made harmless. */
export function parseReference(value: unknown): ParsedReference | undefined {
  const { name, type, size, id, key, hash, document, room } = jsonFields(value)
  if (typeof name !== 'string' || typeof type !== 'string' || !isSize(size)) {
    return undefined
  }

  const keyBytes = decodeFixed(key, SIZES.aeadKey)
  const hashBytes = decodeFixed(hash, SIZES.hash)
  if (keyBytes === undefined || hashBytes === undefined || !isId(id, ATTACHMENT_ID_BYTES)) {
    return undefined
  }

  const isDocumentValid = document === undefined || isId(document, SIZES.hash)
  const isRoomValid = room === undefined || (typeof room === 'string' && isRoomName(room))
  if (!isDocumentValid || !isRoomValid) {
    return undefined
  }

  return {
    name: safeFileName(name),
    type: inertType(type),
    size,
    id,
    key: keyBytes,
    hash: hashBytes,
    document,
    room: document === undefined ? undefined : room,
  }
}

function isSize(size: unknown): size is number {
  return (
    typeof size === 'number' && Number.isInteger(size) && size >= 0 && size <= ATTACHMENT_BYTES_MAX
  )
}

function isId(text: unknown, length: number): text is string {
  return decodeFixed(text, length) !== undefined
}

function decodeFixed(text: unknown, length: number): Uint8Array | undefined {
  const encodedLength = Math.ceil((length * 4) / 3)
  if (typeof text !== 'string' || text.length !== encodedLength) {
    return undefined
  }

  return fromBase64url(text)
}
