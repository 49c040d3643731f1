// The interfaces of the edge's two services for attachments: one stores the chunks of a file, and
// the other charges them to the upload budget. Both run in `ServiceObject`, the Durable Object
// class that features share, so attachments need no class of their own.

import type { Payer } from '../../core/edge/budget/payer.ts'
import { type ServiceEnv, serviceClient } from '../../core/edge/service-object.ts'
import type { AttachmentAddress } from './reference.ts'

/** The header with which a member of a document shows its access key. */
export const ACCESS_KEY_HEADER = 'Waypost-Key'

/** The edge answers the upload of a chunk with this status if it then has the whole file. */
export const FILE_COMPLETE_STATUS = 201

/** What the budget needs to know about a file. */
export interface FileCharge {
  readonly fileBytes: number
  readonly userId: string | undefined
  /** The address or user whose budget is charged. */
  readonly payer: Payer
}

export interface ChunkCharge extends FileCharge {
  readonly index: number
}

export interface ChunkUpload extends ChunkCharge {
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

export interface AttachmentEntry extends AttachmentAddress {
  readonly userId?: string | undefined
  readonly size: number
  readonly uploadedAtMs: number
}

export interface AttachmentPage {
  readonly attachments: readonly AttachmentEntry[]
  /** Undefined on the last page. */
  readonly next?: string | undefined
}

export type PutResult =
  | { readonly kind: 'stored'; readonly isFileComplete: boolean }
  /** The id belongs to another upload, or this one is being deleted. */
  | { readonly kind: 'upload-lost' }
  | { readonly kind: 'quota'; readonly problem: string }

/** The service `attachment`, of which there is one object for each file. */
export interface AttachmentService {
  /** Stores one chunk. Chunks may arrive in any order, and repeating one changes nothing. */
  put(upload: ChunkUpload): Promise<PutResult>
  /** Says whether the budget covers the chunks that are not stored yet. It changes nothing. */
  checkBudget(file: FileCharge): Promise<ChargeResult>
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

export type ChargeResult =
  | { readonly kind: 'granted' }
  /** `problem` says which budget is too small. */
  | { readonly kind: 'quota'; readonly problem: string }

/** The service `attachment-budget`. Its calls can be repeated, so callers retry after a failure. */
export interface AttachmentBudgetService {
  chargeChunk(objectName: string, chunk: ChunkCharge): ChargeResult
  /** Says whether the rest of the file could be charged now. It changes nothing. */
  checkFile(objectName: string, file: FileCharge): ChargeResult
  /** Returns one page of a network's attachments. */
  list(network: string, search: AttachmentSearch): AttachmentPage
  /** Credits the attachment's storage back to its payer. */
  release(objectName: string): void
  /** Returns the storage that each network's attachments take. */
  storedBytes(): Map<string, number>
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

export function getAttachmentBudget(env: ServiceEnv) {
  return serviceClient<AttachmentBudgetService>(env, 'attachment-budget')
}
