// An attachment either expires, or belongs to a document. Belonging to a document changes its
// address at the edge, and the credentials that are needed to upload or delete it. The functions
// here handle both cases, so that index.ts and copy.ts need not tell them apart.

import type { ParsedReference } from '../../protocol/attachments/reference.ts'
import type { FeatureHost } from '../core/index.ts'
import { type AttachmentRequest, request } from './requests.ts'
import type { ReferenceAddress } from './sealing.ts'

/** The document that an attachment belongs to, as the feature `documents` provides it. */
export interface OwningDocument {
  readonly id: string
  readonly room: string | undefined
  /** Runs a request that needs a writer's access key. */
  asWriter(signal: AbortSignal, send: (accessKey: Uint8Array) => Promise<unknown>): Promise<void>
}

/** A reference is plain JSON, so the fields that do not apply are left out. */
export function toAddress(id: string, document: OwningDocument | undefined): ReferenceAddress {
  if (document === undefined) {
    return { id }
  }

  const { room } = document
  return room === undefined ? { id, document: document.id } : { id, document: document.id, room }
}

export function belongsTo(
  reference: ParsedReference,
  document: OwningDocument | undefined,
): boolean {
  return reference.document === document?.id && reference.room === document?.room
}

/**
 * Sends a request that uploads, deletes or restores an attachment. If it belongs to a document, the
 * request must carry the access key of a member who may write to that document. It resolves to the
 * status of the answer.
 */
export async function sendChange(
  host: FeatureHost,
  details: AttachmentRequest,
  document?: OwningDocument,
): Promise<number | undefined> {
  if (document === undefined) {
    return (await request(host, details)).status
  }

  let status: number | undefined
  await document.asWriter(details.signal, async (accessKey) => {
    status = (await request(host, { ...details, accessKey })).status
  })

  return status
}
