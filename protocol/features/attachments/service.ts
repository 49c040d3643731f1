// The interfaces of the edge's two services for attachments: one stores the chunks of a file, and
// the other lists the files of each network. Both run in `ServiceObject`, the Durable Object
// class that features share, so attachments need no class of their own.

import type { Payer } from '../../core/edge/allowance/payer.ts'
import { type ServiceEnv, serviceClient } from '../../core/edge/service-object.ts'
import type { AttachmentAddress } from './reference.ts'

/** The header with which a member of a document shows its access key. */
export const ACCESS_KEY_HEADER = 'Waypost-Key'

/** The edge answers the upload of a chunk with this status if it then has the whole file. */
export const FILE_COMPLETE_STATUS = 201

export interface ChunkUpload {
  readonly fileBytes: number
  readonly index: number
  readonly userId: string | undefined
  readonly payer: Payer
  /** The encrypted chunk. */
  readonly sealed: Uint8Array
  /** How long the finished attachment is kept, unless `cancelExpiry` is called. */
  readonly ttlMs: number
  /** The user id or peer id of the caller. */
  readonly uploader: string
}

export interface AttachmentSearch {
  readonly room?: string | undefined
  readonly userId?: string | undefined
  /** The `next` of the previous page. */
  readonly after?: string | undefined
}

export interface FileDetails {
  readonly userId?: string | undefined
  readonly size: number
  readonly uploadedAtMs: number
}

export type AttachmentEntry = AttachmentAddress & FileDetails

export interface AttachmentPage {
  readonly attachments: readonly AttachmentEntry[]
  /** Undefined on the last page. */
  readonly next?: string | undefined
}

export type PutResult =
  | { readonly kind: 'stored'; readonly isFileComplete: boolean }
  /** The id belongs to another upload, or this one is being deleted. */
  | { readonly kind: 'upload-lost' }

/** The service `attachment`, of which there is one object for each file. */
export interface AttachmentService {
  /** Stores one chunk. Chunks may arrive in any order, and repeating one changes nothing. */
  put(upload: ChunkUpload): Promise<PutResult>
  /** Rejects with a quota error if the upload could not begin. It changes nothing. */
  checkAllowance(payer: Payer, fileBytes: number): Promise<void>
  /** Returns undefined unless the attachment is complete. */
  read(index: number): Uint8Array | undefined
  /**
   * Keeps the file for good, and makes it readable again if it was hidden. A document calls this
   * when the file is added to it. Returns false if there is no complete attachment.
   */
  cancelExpiry(): boolean
  /** Hides a file that was removed from its document. It can be restored until this time is up. */
  hideAndExpire(ttlMs: number): void
  /** Deletes the attachment. With `uploader`, resolves to false if someone else has uploaded it. */
  delete(uploader?: string): Promise<boolean>
}

/** The service `attachment-index`. Its calls can be repeated, so callers retry after a failure. */
export interface AttachmentIndexService {
  add(objectName: string, details: FileDetails): void
  remove(objectName: string): void
  /** Returns one page of this part of the index. Its `next` is the name of an object. */
  list(search: AttachmentSearch): AttachmentPage
}

/**
 * An attachment's object is named `<scope>/<id>`, and there are three forms of scope:
 *
 * - `network`, for an attachment that expires.
 * - `network/document`, for an attachment of a document.
 * - `network/document/room`, if that document belongs to a room.
 */
export function getAttachment(env: ServiceEnv, scope: string, id: string) {
  return serviceClient<AttachmentService>(env, 'attachment', `${scope}/${id}`)
}

/** Takes apart the name that `getAttachment` has given to an object. */
export function parseObjectName(name: string): AttachmentAddress {
  const id = name.slice(name.lastIndexOf('/') + 1)

  // A room's name may itself contain slashes.
  const [_network, document, ...roomParts] = name.split('/').slice(0, -1)
  const room = roomParts.length === 0 ? undefined : roomParts.join('/')

  return { id, document, room }
}

/**
 * A network's index is spread over this many objects, which together take thousands of uploads a
 * second. A change would leave the entries of deleted files behind.
 */
export const INDEX_PARTS = 16

/** Returns the part of the index that lists this object. Ids are random, so the parts are even. */
export function indexPartOf(objectName: string): number {
  const characters = [...parseObjectName(objectName).id]
  return characters.reduce((sum, character) => sum + character.charCodeAt(0), 0) % INDEX_PARTS
}

export function getAttachmentIndex(env: ServiceEnv, network: string, part: number) {
  return serviceClient<AttachmentIndexService>(env, 'attachment-index', `${network}/${part}`)
}
