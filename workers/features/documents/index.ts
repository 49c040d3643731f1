// The edge's feature for shared documents. Its main route opens the socket to a document's Durable
// Object. A room can have a document of its own, which is open to the users who may join that room.

import { isForNetwork } from '../../../protocol/core/access/access.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { text } from '../../../protocol/core/edge/settings/setting-types.ts'
import { deriveSessionId } from '../../../protocol/core/identity/keys.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { SESSION_BYTES } from '../../../protocol/core/wire/join-request.ts'
import { valuesWithPrefix } from '../../../protocol/core/wire/subprotocols.ts'
import type { AttachmentAddress } from '../../../protocol/features/attachments/reference.ts'
import { deriveCatalogueId } from '../../../protocol/features/documents/crypto/document-id.ts'
import {
  DOCUMENT_HEADERS,
  FEED_PAGES_IN_FLIGHT,
  READ_SUBPROTOCOL_PREFIX,
} from '../../../protocol/features/documents/frames.ts'
import {
  DOCUMENT_BYTES_MAX,
  DOCUMENT_IDLE_MS,
  FEED_RETENTION_MS,
} from '../../../protocol/features/documents/limits.ts'
import { offeredJoin } from '../../../protocol/rooms/upgrade-headers.ts'
import { hash } from '../../core/edge-keys.ts'
import type { EdgeContext, EdgeFeature } from '../../core/feature.ts'
import { refuseUpgrade } from '../../core/refusal.ts'
import { socketRequest, socketRoute } from '../../core/sockets.ts'
import { attachmentRoutes } from './attachments.ts'
import {
  DOCUMENT_ROUTE,
  type DocumentContext,
  getLog,
  getRequestedLog,
  requestedRoom,
} from './logs.ts'
import { shareRoutes } from './shares.ts'

declare module '../../core/feature.ts' {
  interface EdgeFeature {
    /** Called when a user has been refused a room's document, whose key it may have. */
    onRoomDenied?(c: EdgeContext, userId: string, room: string): Promise<void>
  }
}

const DOCUMENT_WEBHOOK_URL = text<string>(
  "URL of the route at which your server [hears that a room's document has changed](guides/server.md#hear-of-changes). The calls are signed with `TOKEN_SECRET`",
  {
    default: '',
    requirement: 'must be a URL like https://example.com/api/changes',
    parse: (raw) => (raw === '' || (URL.canParse(raw) && /^https?:/.test(raw)) ? raw : undefined),
  },
)

export const documents: EdgeFeature = {
  name: 'documents',
  objects: { DOCUMENT_LOGS: 'DocumentLog' },
  settings: { DOCUMENT_BYTES_MAX, DOCUMENT_IDLE_MS, DOCUMENT_WEBHOOK_URL, FEED_RETENTION_MS },
  routes: {
    ...socketRoute('/v1/documents/:id', {
      summary: 'Open the socket of a shared document',
      ...DOCUMENT_ROUTE,
      description:
        'The pass and the first frame are subprotocols: see protocol/features/documents/README.md.',
      handler: openLog,
      onDenied: (c) => reportRoomDenial(c, requestedRoom(c)),
      findObject: getRequestedLog,
    }),
    ...attachmentRoutes,
    ...shareRoutes,
  },
  // The catalogue is the only document that the edge can find from an identity.
  async eraseIdentity(c, peer) {
    await getLog(c, { id: await deriveCatalogueId(hash, parsePeerId(peer)) }).erase()
  },
}

/**
 * Called when the caller has been refused a room's document. The user may still have the document's
 * key from earlier, so we notify the features in the background, and one of them can withdraw it.
 * We skip that if the token is for another network, whose user is someone else even with the same
 * id.
 */
export function reportRoomDenial(c: EdgeContext, room: string | undefined): void {
  // `access` is what the application's `authorize` hook has granted. If the request was refused
  // before that, we still know what its token says.
  const access = c.get('access') ?? c.get('tokenAccess') ?? {}
  const { userId } = access
  if (userId === undefined || room === undefined || !isForNetwork(access, c.get('network'))) {
    return
  }

  const calls = c.get('features').map((feature) => feature.onRoomDenied?.(c, userId, room))
  c.executionCtx.waitUntil(Promise.all(calls))
}

/** Erases an attachment for the application's server, which needs no access key. */
export function eraseDocumentAttachment(
  c: EdgeContext,
  { id, document, room }: AttachmentAddress & { readonly document: string },
): Promise<void> {
  return getLog(c, { id: document, room }).deleteAttachment(id)
}

/**
 * Returns the id that identifies this connection to the document's other members. As in a room, it
 * is derived from a secret of the client, so that no other client can claim the same id.
 */
async function deriveConnectionId(c: EdgeContext): Promise<string> {
  const join = offeredJoin(c.req.header('Sec-WebSocket-Protocol'))
  const secret = join?.session ?? crypto.getRandomValues(new Uint8Array(SESSION_BYTES))

  return toBase64url(await deriveSessionId(hash, c.get('pass').subject, secret))
}

/**
 * Passes the upgrade to the document's object. The client's first reads travel in
 * subprotocols, which saves round trips.
 */
async function openLog(c: DocumentContext): Promise<Response> {
  const offered = c.req.header('Sec-WebSocket-Protocol')
  const reads = valuesWithPrefix(offered, READ_SUBPROTOCOL_PREFIX)
  if (reads.length === 0 || reads.length > 1 + FEED_PAGES_IN_FLIGHT) {
    return refuseUpgrade(c.req.raw, 'bad-request')
  }

  // A client updates its catalogue whenever the user opens a document, which must cost nothing.
  const { id } = c.req.valid('param')
  c.set('isAutomatic', id === (await deriveCatalogueId(hash, c.get('pass').subject)))

  const headers = {
    [DOCUMENT_HEADERS.id]: id,
    [DOCUMENT_HEADERS.connectionId]: await deriveConnectionId(c),
    [DOCUMENT_HEADERS.read]: reads.join(),
  }

  return getRequestedLog(c).fetch(await socketRequest(c, headers))
}
