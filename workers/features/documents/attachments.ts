// Routes for the attachments of a document. Every request needs a token that may open the document.
// Uploading and deleting also need the access key of one
// of the document's current writers. A download needs only the attachment's id in addition to the
// token, so that a reference to an attachment also works when it is sent in a message.
//
// A finished upload is adopted by the document's Durable Object, and then lives as
// long as the document. A detached attachment is erased after a week, unless it is adopted again.

import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { RESTORE_COST } from '../../../protocol/features/attachments/cost.ts'
import { UPLOAD_LIFETIME_MS } from '../../../protocol/features/attachments/limits.ts'
import {
  ACCESS_KEY_HEADER,
  FILE_COMPLETE_STATUS,
  getAttachment,
} from '../../../protocol/features/attachments/service.ts'
import type { EdgeContext, Route, Routes } from '../../core/feature.ts'
import { getPayer, pay, tryToPay } from '../../core/payments.ts'
import { refuse } from '../../core/refusal.ts'
import * as s from '../../core/schema.ts'
import {
  ATTACHMENT_ROUTES,
  checkAllowance,
  putChunk,
  readChunk,
  refuseLostUpload,
} from '../attachments/index.ts'
import {
  getRequestedLog,
  type LogStub,
  logObjectName,
  requestedDocument,
  tokenAllowsWriting,
} from './logs.ts'

/** The parameters that name a document, and the rule that checks the token against it. */
type DocumentRoute = Required<Pick<Route, 'access' | 'path' | 'query'>>

const headers = {
  [ACCESS_KEY_HEADER]: s.described("A writer's access key", s.base64urlBytes(SIZES.hash)),
}

const dryRun = s.described(
  'Ignore the body, and only check that the file fits the allowance',
  s.only('1'),
)

/** What it costs to remember that a file was detached before its upload, which would have paid. */
const EARLY_DETACH_COST = { rows: 2, bytes: 64 }

export function attachmentRoutes(documentRoute: DocumentRoute): Routes {
  /** Takes the description of a route for plain attachments, and adds the document's parameters. */
  const inDocument = <Base extends Required<Pick<Route, 'path' | 'query'>>>(base: Base) => ({
    ...base,
    access: documentRoute.access,
    path: { ...documentRoute.path, ...base.path },
    query: { ...documentRoute.query, ...base.query },
  })

  // Restoring and detaching both reuse the description of the plain DELETE route, because they too
  // name a whole attachment and have an empty response.
  const { put: chunkUpload, get: chunkDownload, delete: wholeAttachment } = ATTACHMENT_ROUTES

  return {
    'PUT /v1/documents/:id/attachments/:attachment/:index': {
      ...inDocument({ ...chunkUpload, query: { ...chunkUpload.query, dryRun } }),
      summary: "Upload a chunk of a document's attachment, as a writer",
      headers,
      errors: { ...chunkUpload.errors, 403: ['not-allowed'] },
      handler: uploadChunk,
    },
    'GET /v1/documents/:id/attachments/:attachment/:index': {
      ...inDocument(chunkDownload),
      summary: "Download a chunk of a document's attachment",
      errors: { 404: ['not-found', 'not-uploaded'] },
      handler: downloadChunk,
    },
    'PUT /v1/documents/:id/attachments/:attachment': {
      ...inDocument(wholeAttachment),
      summary: 'Restore a detached attachment, as a writer',
      headers,
      errors: { 403: ['not-allowed'], 404: ['not-found'] },
      handler: restoreAttachment,
    },
    'DELETE /v1/documents/:id/attachments/:attachment': {
      ...inDocument(wholeAttachment),
      summary: "Detach a document's attachment, as a writer, which erases it after a week",
      headers,
      errors: { 403: ['not-allowed'] },
      handler: detachAttachment,
    },
  }
}

async function uploadChunk(c: EdgeContext): Promise<Response> {
  const accessRefusal = await refuseUnlessWriter(c, getRequestedLog(c))
  if (accessRefusal !== undefined) {
    return accessRefusal
  }

  if (c.req.query('dryRun') === '1') {
    return checkAllowance(c, requestedAttachment(c))
  }

  const response = await putChunk(c, requestedAttachment(c), UPLOAD_LIFETIME_MS)
  if (response.status !== FILE_COMPLETE_STATUS) {
    return response
  }

  const isAdopted = await getRequestedLog(c).adoptAttachment(attachmentId(c), await getPayer(c))
  return isAdopted ? response : refuseLostUpload(c)
}

async function downloadChunk(c: EdgeContext): Promise<Response> {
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

async function restoreAttachment(c: EdgeContext): Promise<Response> {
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
}

async function detachAttachment(c: EdgeContext): Promise<Response> {
  const log = getRequestedLog(c)
  const refusal = await refuseUnlessWriter(c, log)
  if (refusal !== undefined) {
    return refusal
  }

  const id = attachmentId(c)
  await log.detachAttachment(id)

  // A used-up allowance must not keep a file queued, so others may then go on seeing
  // `not-uploaded`.
  const wasNeverUploaded = (await log.attachmentStatus(id)) === 'unknown'
  if (wasNeverUploaded && (await tryToPay(c, EARLY_DETACH_COST))) {
    await log.rememberAttachment(id)
  }

  return c.body(null, 204)
}

function requestedAttachment(c: EdgeContext) {
  return getAttachment(c.env, logObjectName(c, requestedDocument(c)), attachmentId(c))
}

function attachmentId(c: EdgeContext): string {
  return c.req.param('attachment') ?? ''
}

/** Both the caller's token and its role in the document must allow writing. */
async function refuseUnlessWriter(c: EdgeContext, log: LogStub) {
  const accessKey = fromBase64url(c.req.header(ACCESS_KEY_HEADER) ?? '') ?? NO_BYTES
  const peerId = c.get('pass').subject
  if (tokenAllowsWriting(c) && (await log.isWriter(accessKey, peerId, c.get('lease')))) {
    return undefined
  }

  const advice = 'check `document.role`, and whether the token is read-only'
  const message = `only a writer can change a document's attachments; ${advice}`
  return refuse(c, 403, 'not-allowed', message)
}
