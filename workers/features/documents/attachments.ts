// Routes for the attachments of a document. Every request needs a token that may open the document.
// Uploading and deleting also need the access key of one
// of the document's current writers. A download needs only the attachment's id in addition to the
// token, so that a reference to an attachment also works when it is sent in a message.
//
// A finished upload is adopted by the document's Durable Object, and then lives as
// long as the document. A detached attachment is erased after a week, unless it is adopted again.

import * as v from 'valibot'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { RESTORE_COST } from '../../../protocol/features/attachments/cost.ts'
import { UPLOAD_LIFETIME_MS } from '../../../protocol/features/attachments/limits.ts'
import {
  ACCESS_KEY_HEADER,
  FILE_COMPLETE_STATUS,
  getAttachment,
} from '../../../protocol/features/attachments/service.ts'
import type { Routes } from '../../core/feature.ts'
import { getPayer, pay, tryToPay } from '../../core/payments.ts'
import { refuse } from '../../core/refusal.ts'
import { type RouteContext, route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import {
  ATTACHMENT_ROUTES,
  checkAllowance,
  putChunk,
  readChunk,
  refuseLostUpload,
} from '../attachments/index.ts'
import {
  DOCUMENT_ROUTE,
  getRequestedLog,
  type LogStub,
  logObjectName,
  requestedDocument,
  tokenAllowsWriting,
} from './logs.ts'

const headers = {
  [ACCESS_KEY_HEADER]: s.described(
    "A writer's access key",
    v.optional(s.base64urlBytes(SIZES.hash)),
  ),
}

const dryRun = s.described(
  'Ignore the body, and only check that the file fits the allowance',
  v.optional(v.literal('1')),
)

/** What it costs to remember that a file was detached before its upload, which would have paid. */
const EARLY_DETACH_COST = { rows: 2, bytes: 64 }

// These routes take the parameters of the plain attachments' routes, and those of the document.
const { put: chunkUpload, get: chunkDownload, delete: wholeAttachment } = ATTACHMENT_ROUTES
const fileRoute = { ...DOCUMENT_ROUTE, path: { ...DOCUMENT_ROUTE.path, ...wholeAttachment.path } }
const chunkRoute = { ...DOCUMENT_ROUTE, path: { ...DOCUMENT_ROUTE.path, ...chunkUpload.path } }
const changeRoute = { ...wholeAttachment, ...fileRoute, headers }

export const attachmentRoutes: Routes = {
  'PUT /v1/documents/:id/attachments/:attachment/:index': route({
    ...chunkUpload,
    ...chunkRoute,
    query: { ...chunkRoute.query, ...chunkUpload.query, dryRun },
    summary: "Upload a chunk of a document's attachment, as a writer",
    headers,
    errors: { ...chunkUpload.errors, 403: ['not-allowed'] },
    async handler(c) {
      const accessRefusal = await refuseUnlessWriter(c, getRequestedLog(c))
      if (accessRefusal !== undefined) {
        return accessRefusal
      }

      if (c.req.valid('query').dryRun === '1') {
        return checkAllowance(c, requestedAttachment(c))
      }

      const response = await putChunk(c, requestedAttachment(c), UPLOAD_LIFETIME_MS)
      if (response.status !== FILE_COMPLETE_STATUS) {
        return response
      }

      const payer = await getPayer(c)
      const uploader = peerIdText(c.get('pass').subject)
      const isAdopted = await getRequestedLog(c).adoptAttachment(attachmentId(c), payer, uploader)
      return isAdopted ? response : refuseLostUpload(c)
    },
  }),
  'GET /v1/documents/:id/attachments/:attachment/:index': route({
    ...chunkDownload,
    ...chunkRoute,
    summary: "Download a chunk of a document's attachment",
    errors: { 404: ['not-found', 'not-uploaded'] },
    handler: downloadChunk,
  }),
  'PUT /v1/documents/:id/attachments/:attachment': route({
    ...changeRoute,
    summary: 'Restore a detached attachment, as a writer',
    errors: { 403: ['not-allowed'], 404: ['not-found'] },
    async handler(c) {
      const log = getRequestedLog(c)
      const refusal = await refuseUnlessWriter(c, log)
      if (refusal !== undefined) {
        return refusal
      }

      await pay(c, RESTORE_COST)

      if (await log.adoptAttachment(attachmentId(c), 'prepaid')) {
        return c.body(null, 204)
      }

      const problem = 'the attachment has been erased, or has not been uploaded yet'
      return refuse(c, 404, 'not-found', `${problem}; attach the file again`)
    },
  }),
  'DELETE /v1/documents/:id/attachments/:attachment': route({
    ...changeRoute,
    summary: "Detach a document's attachment, as a writer, which erases it after a week",
    errors: { 403: ['not-allowed'] },
    async handler(c) {
      const log = getRequestedLog(c)
      const refusal = await refuseUnlessWriter(c, log)
      if (refusal !== undefined) {
        return refusal
      }

      const id = attachmentId(c)
      if (!(await log.detachAttachment(id))) {
        return refuse(
          c,
          403,
          'not-allowed',
          'the attachment belongs to a post; delete that instead',
        )
      }

      // A used-up allowance must not keep a file queued, so others may then go on seeing
      // `not-uploaded`.
      const wasNeverUploaded = (await log.attachmentStatus(id)) === 'unknown'
      if (wasNeverUploaded && (await tryToPay(c, EARLY_DETACH_COST))) {
        await log.rememberAttachment(id)
      }

      return c.body(null, 204)
    },
  }),
}

async function downloadChunk(c: RouteContext<typeof chunkRoute>): Promise<Response> {
  switch (await getRequestedLog(c).attachmentStatus(attachmentId(c))) {
    case 'known': {
      const advice =
        'if it had been uploaded, a writer can undo `detach()` for a week, with `attach()`'
      const message = `the attachment was detached or deleted; ${advice}`
      return readChunk(c, requestedAttachment(c), { code: 'not-found', message })
    }

    // The file may exist all the same, if the edge has lost the document's list of attachments.
    case 'unknown': {
      const advice = 'try again when the device that attached it has been online'
      const message = `the attachment has not been uploaded yet; ${advice}`
      return readChunk(c, requestedAttachment(c), { code: 'not-uploaded', message })
    }

    case 'no-document': {
      const advice = 'its attachments are gone too, unless the deletion is undone'
      return refuse(c, 404, 'not-found', `the attachment's document was deleted; ${advice}`)
    }
  }
}

function requestedAttachment(c: RouteContext<typeof fileRoute>) {
  return getAttachment(c.env, logObjectName(c, requestedDocument(c)), attachmentId(c))
}

function attachmentId(c: RouteContext<typeof fileRoute>): string {
  return c.req.valid('param').attachment
}

/** Both the caller's token and its role in the document must allow writing. */
async function refuseUnlessWriter(c: RouteContext<{ headers: typeof headers }>, log: LogStub) {
  const accessKey = fromBase64url(c.req.valid('header')[ACCESS_KEY_HEADER] ?? '') ?? NO_BYTES
  const peerId = c.get('pass').subject
  if (tokenAllowsWriting(c) && (await log.isWriter(accessKey, peerId, c.get('lease')))) {
    return undefined
  }

  const advice = 'check `document.role`, and whether the token is read-only'
  const message = `only a writer can change a document's attachments; ${advice}`
  return refuse(c, 403, 'not-allowed', message)
}
