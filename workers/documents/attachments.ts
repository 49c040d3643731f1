// Routes for the attachments of a document. Every request needs a token that may open the document.
// Uploading and deleting also need an *access key*, the secret that proves that the caller is one
// of the document's current writers. A download needs only the attachment's id in addition to the
// token, so that a reference to an attachment also works when it is sent in a message.
//
// A finished upload is *adopted* by the document's Durable Object (its *log*), and then lives as
// long as the document. A *detached* attachment is erased after a week, unless it is adopted again.

import { UPLOAD_LIFETIME_MS } from '../../protocol/attachments/limits.ts'
import { ACCESS_KEY_HEADER, getAttachment } from '../../protocol/attachments/service.ts'
import type { Lease } from '../../protocol/core/access/lease.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { ATTACHMENT_ROUTES, putChunk, readChunk, refuseLostUpload } from '../attachments/index.ts'
import { pay } from '../core/budget.ts'
import type { EdgeContext, Route, Routes } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import * as s from '../core/schema.ts'

/** The methods of a document's object that concern its attachments. */
export interface AttachmentOwner {
  isReadable(): Promise<boolean>
  isWriter(accessKey: Uint8Array, peer: Uint8Array, lease: Lease | undefined): Promise<boolean>
  adoptAttachment(id: string): Promise<boolean>
  detachAttachment(id: string): Promise<void>
  deleteAttachment(id: string): Promise<void>
}

/** How the other routes of documents find a document, and check the token against it. */
interface DocumentAddressing extends Required<Pick<Route, 'access' | 'path' | 'query'>> {
  logObjectName(c: EdgeContext): string
  getLog(c: EdgeContext): AttachmentOwner
}

const headers = {
  [ACCESS_KEY_HEADER]: s.described("A writer's access key", s.base64urlBytes(SIZES.hash)),
}

/**
 * What restoring an attachment costs in the storage budget. It covers the rows of its header, alarm
 * and listing, and those of detaching it again later.
 */
const RESTORE_COST = { rows: 8, bytes: 0, retentionDays: 0 }

export function attachmentRoutes(document: DocumentAddressing): Routes {
  const { logObjectName, getLog } = document
  const { put, get } = ATTACHMENT_ROUTES

  const requestedAttachment = (c: EdgeContext) =>
    getAttachment(c.env, logObjectName(c), attachmentId(c))
  const inDocument = (route: Required<Pick<Route, 'path' | 'query'>>) => ({
    access: document.access,
    path: { ...document.path, ...route.path },
    query: { ...document.query, ...route.query },
  })

  return {
    'PUT /v1/documents/:id/attachments/:attachment/:index': {
      ...put,
      ...inDocument(put),
      summary: "Upload a chunk of a document's attachment, as a writer",
      headers,
      errors: { ...put.errors, 403: ['not-allowed'] },
      async handler(c) {
        const refusal =
          (await refuseUnlessWriter(c, getLog(c))) ??
          (await putChunk(c, requestedAttachment(c), UPLOAD_LIFETIME_MS))
        if (refusal !== undefined) {
          return refusal
        }

        // Chunk 0 is uploaded last.
        const isComplete = Number(c.req.param('index')) === 0
        if (!isComplete) {
          return c.body(null, 204)
        }

        const isAdopted = await getLog(c).adoptAttachment(attachmentId(c))
        return isAdopted ? c.body(null, 204) : refuseLostUpload(c)
      },
    },
    'GET /v1/documents/:id/attachments/:attachment/:index': {
      ...get,
      ...inDocument(get),
      summary: "Download a chunk of a document's attachment",
      async handler(c) {
        if (await getLog(c).isReadable()) {
          return readChunk(c, requestedAttachment(c))
        }

        const advice = 'its attachments are gone too, unless the deletion is undone'
        return refuse(c, 404, 'not-found', `the attachment's document was deleted; ${advice}`)
      },
    },
    'PUT /v1/documents/:id/attachments/:attachment': {
      ...ATTACHMENT_ROUTES.delete,
      ...inDocument(ATTACHMENT_ROUTES.delete),
      summary: 'Restore a detached attachment, as a writer',
      headers,
      errors: { 403: ['not-allowed'], 404: ['not-found'] },
      handler: (c) => restore(c, getLog(c)),
    },
    'DELETE /v1/documents/:id/attachments/:attachment': {
      ...ATTACHMENT_ROUTES.delete,
      ...inDocument(ATTACHMENT_ROUTES.delete),
      summary: "Detach a document's attachment, as a writer, which erases it after a week",
      headers,
      errors: { 403: ['not-allowed'] },
      async handler(c) {
        const refusal = await refuseUnlessWriter(c, getLog(c))
        if (refusal !== undefined) {
          return refusal
        }

        await getLog(c).detachAttachment(attachmentId(c))
        return c.body(null, 204)
      },
    },
  }
}

async function restore(c: EdgeContext, log: AttachmentOwner): Promise<Response> {
  const refusal = await refuseUnlessWriter(c, log)
  if (refusal !== undefined) {
    return refusal
  }

  await pay(c, RESTORE_COST)

  if (await log.adoptAttachment(attachmentId(c))) {
    return c.body(null, 204)
  }

  return refuse(c, 404, 'not-found', 'the attachment has been erased; attach the file again')
}

function attachmentId(c: EdgeContext): string {
  return c.req.param('attachment') ?? ''
}

/** Both the caller's token and its role in the document must allow writing. */
async function refuseUnlessWriter(c: EdgeContext, log: AttachmentOwner) {
  const maySend = ((c.get('lease')?.denied ?? 0) & DENIED.send) === 0
  const accessKey = fromBase64url(c.req.header(ACCESS_KEY_HEADER) ?? '') ?? NO_BYTES
  if (maySend && (await log.isWriter(accessKey, c.get('pass').subject, c.get('lease')))) {
    return undefined
  }

  const advice = 'check `document.role`, and whether the token is read-only'
  const message = `only a writer can change a document's attachments; ${advice}`
  return refuse(c, 403, 'not-allowed', message)
}
