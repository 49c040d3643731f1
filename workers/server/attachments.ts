// The routes with which the application's server lists and deletes attachments.

import { ATTACHMENT_ID_BYTES } from '../../protocol/attachments/limits.ts'
import { getAttachment, getAttachmentBudget } from '../../protocol/attachments/service.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import * as s from '../core/schema.ts'
import { getBody } from '../core/routing/validation.ts'
import { eraseDocumentAttachment } from '../documents/index.ts'

const query = { network: s.networkName }
const userId = s.optional(s.text({ maxLength: 512 }))
const room = s.optional(s.roomName)
const cursor = s.optional(s.text({ maxLength: 1_024 }))
const address = {
  id: s.base64urlBytes(ATTACHMENT_ID_BYTES),
  document: s.optional(s.base64urlBytes(SIZES.hash)),
  room,
}

const Address = s.object(address)
const Search = s.object({ room, userId, after: cursor })
const Page = s.object({
  attachments: s.list(s.object({ ...address, userId, size: s.count, uploadedAtMs: s.ms })),
  next: cursor,
})

export const serverAttachmentRoutes: Routes = {
  'POST /v1/server/attachments': {
    summary: 'List the attachments of a network',
    access: 'server',
    query,
    body: s.json('The filter, and the `next` of the previous page', Search),
    bytesMax: 8_192,
    responses: { 200: s.json('One page, which may be empty even if more follow', Page) },
    async handler(c) {
      const search = getBody(c, Search)
      return c.json(await getAttachmentBudget(c.env).list(c.get('network'), search))
    },
  },
  'POST /v1/server/attachments/delete': {
    summary: 'Erase an attachment',
    access: 'server',
    query,
    body: s.json('The attachment', Address),
    responses: { 200: s.json('The attachment is gone', s.object({})) },
    handler: erase,
  },
}

async function erase(c: EdgeContext): Promise<Response> {
  const { id, document, room } = getBody(c, Address)

  // A document lists its attachments, so one of those is erased through the document's object.
  if (document === undefined) {
    await getAttachment(c.env, c.get('network'), id).delete()
  } else {
    await eraseDocumentAttachment(c, { id, document, room })
  }

  return c.json({})
}
