// The interfaces of the edge's two services for attachments: one stores the chunks of a file, and
// the other charges them to the upload budget. Both run in `ServiceObject`, the Durable Object
// class that features share, so attachments need no class of their own.

import type { Payer } from '../core/edge/budget/budget.ts'
import { type ServiceEnv, serviceClient } from '../core/edge/service-object.ts'
import type { AttachmentAddress } from './reference.ts'

/** The header with which a member of a document shows its access key. */
export const ACCESS_KEY_HEADER = 'Waypost-Key'

export interface ChunkUpload {
  readonly index: number
  /** The encrypted chunk. */
  readonly sealed: Uint8Array
  /** The size of the whole file. */
  readonly size: number
  /** How long the finished attachment is kept, unless `keep` is called. */
  readonly ttlMs: number
  /** The user id or peer id of the caller. */
  readonly uploader: string
  readonly userId: string | undefined
  /** The address or user whose budget is charged. */
  readonly payer: Payer
}

export type ChunkCharge = Pick<ChunkUpload, 'index' | 'size' | 'userId' | 'payer'>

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
  | { readonly kind: 'stored' }
  /** The chunk does not continue an upload of this caller, perhaps because that has expired. */
  | { readonly kind: 'unexpected' }
  | { readonly kind: 'quota'; readonly problem: string }

/** The service `attachment`, of which there is one object for each file. */
export interface AttachmentService {
  /** Takes the chunks from the last to the first. Repeating a chunk changes nothing. */
  put(upload: ChunkUpload): Promise<PutResult>
  /** Returns undefined unless the attachment is complete. */
  read(index: number): Uint8Array | undefined
  /** Cancels the expiry, and undoes `detach`. Returns false if there is no complete attachment. */
  keep(): boolean
  /** Hides a complete attachment, and deletes it after this time unless `keep` is called. */
  detach(ttlMs: number): void
  /** Deletes the attachment. With `uploader`, resolves to false if someone else has uploaded it. */
  delete(uploader?: string): Promise<boolean>
}

/** The service `attachment-budget`. Its calls can be repeated, so callers retry after a failure. */
export interface AttachmentBudgetService {
  /** Returns undefined if the chunk was granted, and otherwise says which budget is too small. */
  chargeChunk(attachment: string, chunk: ChunkCharge): string | undefined
  /** Returns one page of a network's attachments. */
  list(network: string, search: AttachmentSearch): AttachmentPage
  /** Credits the attachment's storage back to its payer. */
  release(attachment: string): void
  storedBytes(): number
}

/** `owner` is the network, or the name of the document's object, which starts with the network. */
export function getAttachment(env: ServiceEnv, owner: string, id: string) {
  return serviceClient<AttachmentService>(env, 'attachment', `${owner}/${id}`)
}

/** Reads the name `network/id`, `network/document/id` or `network/document/room/id`. */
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
