// Routes for shares (protocol/features/documents/shares.ts), which wait in the Durable Object of
// the recipient's catalogue.

import * as v from 'valibot'
import { DOCUMENT_SCOPE } from '../../../protocol/core/access/access.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { deriveCatalogueId } from '../../../protocol/features/documents/crypto/document-id.ts'
import { SHARE_BYTES_MAX } from '../../../protocol/features/documents/shares.ts'
import { hash } from '../../core/edge-keys.ts'
import type { EdgeContext, Routes } from '../../core/feature.ts'
import { getPayer } from '../../core/payments.ts'
import { refuse } from '../../core/refusal.ts'
import { route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import { DOCUMENT_ROUTE, getLog, tokenAllowsWriting } from './logs.ts'

const SHARE_ROUTE = {
  path: { ...DOCUMENT_ROUTE.path, peer: s.peerId },
  query: { network: s.network },
  responses: { 200: s.json('Done', v.object({})) },
}

export const shareRoutes: Routes = {
  'PUT /v1/documents/:id/shares/:peer': route({
    ...SHARE_ROUTE,
    summary: "Put a document into a member's list, as an admin of the document",
    access: { right: 'join', scope: async (c) => DOCUMENT_SCOPE + c.req.valid('param').id },
    body: s.bytes("The document's name, encrypted for the member"),
    bytesMax: SHARE_BYTES_MAX,
    errors: { 403: ['not-allowed'], 409: ['mailbox-full'] },
    async handler(c) {
      const document = c.req.valid('param').id
      const recipient = parsePeerId(c.req.valid('param').peer)
      const sender = c.get('userId')
      const sealed = c.get('bodyBytes')

      if (sealed.length === 0) {
        return refuse(c, 400, 'malformed', 'the body is empty')
      }

      if (sender === undefined || !tokenAllowsWriting(c)) {
        const message = 'sharing needs a token with a user id and the right to send'
        return refuse(c, 403, 'not-allowed', message)
      }

      const mayShare = await getLog(c, { id: document }).mayShare(c.get('pass').subject, recipient)
      if (!mayShare) {
        const message = 'only an admin can share a document, and only with a member'
        return refuse(c, 403, 'not-allowed', message)
      }

      const catalogue = await getCatalogue(c, recipient)
      const share = { document, sender, sealed, atMs: Date.now() }
      const isStored = await catalogue.putShare(share, await getPayer(c))
      if (!isStored) {
        const message = 'this user has too many shared documents that they have not opened'
        return refuse(c, 409, 'mailbox-full', message)
      }

      return c.json({})
    },
  }),
  'DELETE /v1/documents/:id/shares/:peer': route({
    ...SHARE_ROUTE,
    summary: 'Delete a share, as its sender or its recipient',
    access: { right: 'join' },
    /**
     * The recipient deletes the shares of all senders, and anyone else only their own. A caller
     * without a user id cannot have sent one, so there is nothing to delete.
     */
    async handler(c) {
      const document = c.req.valid('param').id
      const recipient = parsePeerId(c.req.valid('param').peer)
      const userId = c.get('userId')
      const catalogue = await getCatalogue(c, recipient)

      if (equalBytes(recipient, c.get('pass').subject)) {
        await catalogue.deleteShares(document)
      } else if (userId !== undefined) {
        await catalogue.deleteShares(document, userId)
      }

      return c.json({})
    },
  }),
}

async function getCatalogue(c: EdgeContext, owner: Uint8Array) {
  return getLog(c, { id: await deriveCatalogueId(hash, owner) })
}
