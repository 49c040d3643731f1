// Routes for shared documents: opening the socket to a document's log, and telling a user about a
// document that they have been added to (protocol/documents/shares.ts).
//
// A user's *catalogue* is the private document that lists all the others. Its object also stores
// the *shares*, which announce the documents that the user has not opened yet.
//
// A document's *log* is the Durable Object that stores it. A room can have a document of its own,
// which is open to the users who may join that room.

import type { AttachmentAddress } from '../../protocol/attachments/reference.ts'
import { DOCUMENT_SCOPE, matches } from '../../protocol/core/access/access.ts'
import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { isReservedName } from '../../protocol/core/base/names.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import { deriveSessionId } from '../../protocol/core/identity/keys.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { offeredJoin } from '../../protocol/core/room/upgrade-headers.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { SESSION_BYTES } from '../../protocol/core/wire/join-request.ts'
import { CATALOGUE_SALT, documentId } from '../../protocol/documents/crypto/signatures.ts'
import { DOCUMENT_HEADERS, READ_SUBPROTOCOL_PREFIX } from '../../protocol/documents/frames.ts'
import { DOCUMENT_BYTES_MAX, DOCUMENT_IDLE_MS } from '../../protocol/documents/limits.ts'
import { SHARE_BYTES_MAX, type Share } from '../../protocol/documents/shares.ts'
import { hash } from '../core/admission-context.ts'
import { getPayer } from '../core/budget.ts'
import type { EdgeContext, EdgeFeature, Env, Namespace, RoomStub } from '../core/feature.ts'
import { refuse, refuseUpgrade } from '../core/refusal.ts'
import { socketRequest, socketRoute } from '../core/routes/socket.ts'
import * as s from '../core/schema.ts'
import { type AttachmentOwner, attachmentRoutes } from './attachments.ts'

interface LogStub extends RoomStub, AttachmentOwner {
  mayShare(admin: Uint8Array, member: Uint8Array): Promise<boolean>
  putShare(share: Share, payer: Payer): Promise<boolean>
  deleteShares(document: string, sender?: string): Promise<void>
}

interface Bindings extends Env {
  readonly DOCUMENT_LOGS: Namespace<LogStub>
}

declare module '../core/feature.ts' {
  interface EdgeFeature {
    /** Called when a user has been refused a room's document, whose key it may have. */
    onRoomDenied?(c: EdgeContext, userId: string, room: string): Promise<void>
  }
}

const path = {
  id: s.described("The document's id", s.base64urlBytes(SIZES.hash)),
}
const query = { network: s.networkName }
const roomOfDocument = s.described("The room's name, if this is a room's document", s.roomName)
const SHARE_ROUTE = {
  path: { ...path, peer: s.peerId },
  query,
  responses: { 200: s.json('Done', s.object({})) },
}

export const documents: EdgeFeature = {
  name: 'documents',
  objects: { DOCUMENT_LOGS: 'DocumentLog' },
  settings: { DOCUMENT_BYTES_MAX, DOCUMENT_IDLE_MS },
  routes: {
    ...socketRoute('/v1/documents/:id', {
      summary: 'Open the socket of a shared document',
      access: { right: 'join', scope: requiredScope },
      description:
        'The pass and the first frame are subprotocols: see protocol/documents/README.md.',
      path,
      query: { ...query, room: roomOfDocument },
      handler: openLog,
      onDenied: (c) => reportRoomDenial(c, requestedRoom(c)),
      findObject: getLog,
    }),
    ...attachmentRoutes({
      access: { right: 'join', scope: requiredScope },
      path,
      query: { ...query, room: roomOfDocument },
      logObjectName,
      getLog,
    }),
    'PUT /v1/documents/:id/shares/:peer': {
      ...SHARE_ROUTE,
      summary: "Put a document into a member's list, as an admin of the document",
      access: { right: 'join', scope: async (c) => DOCUMENT_SCOPE + c.req.param('id') },
      body: s.bytes("The document's name, encrypted for the member"),
      bytesMax: SHARE_BYTES_MAX,
      errors: { 403: ['not-allowed'], 409: ['mailbox-full'] },
      handler: putShare,
    },
    'DELETE /v1/documents/:id/shares/:peer': {
      ...SHARE_ROUTE,
      summary: 'Delete a share, as its sender or its recipient',
      access: { right: 'join' },
      handler: deleteShare,
    },
  },
}

/**
 * Returns the room whose document the request concerns, if any. We ignore the `room` parameter on
 * routes that do not declare it, because there it has neither been validated nor checked against
 * the user's access.
 */
export function requestedRoom(c: EdgeContext): string | undefined {
  const isDeclared = c.get('route')?.query?.room !== undefined
  const room = isDeclared ? c.req.query('room') : undefined

  return room === undefined || isReservedName(room) ? undefined : room
}

/**
 * Called when the caller has been refused a room's document. The user may still have the document's
 * key from earlier, so we notify the features in the background, and one of them can withdraw it.
 * We skip that if the token is for another network, because the refusal then says nothing about the
 * user's access to this room.
 */
export function reportRoomDenial(c: EdgeContext, room: string | undefined): void {
  const { userId, networks } = c.get('access') ?? c.get('tokenAccess') ?? {}
  if (userId === undefined || room === undefined || !matches(networks, c.get('network'))) {
    return
  }

  const calls = c.get('features').map((feature) => feature.onRoomDenied?.(c, userId, room))
  c.executionCtx.waitUntil(Promise.all(calls))
}

/**
 * Returns the name of a document's Durable Object. For a room's document, the name includes the
 * room. A caller whose token covers only another room, or only the document's id, thus reaches a
 * different object.
 */
function logObjectName(c: EdgeContext, id = c.req.param('id'), room = requestedRoom(c)): string {
  const name = room === undefined ? id : `${id}/${room}`
  return `${c.get('network')}/${name}`
}

/** Erases an attachment for the application's server, which needs no access key. */
export function eraseDocumentAttachment(
  c: EdgeContext,
  { id, document, room }: AttachmentAddress & { readonly document: string },
): Promise<void> {
  const { DOCUMENT_LOGS } = c.env as Bindings
  return DOCUMENT_LOGS.getByName(logObjectName(c, document, room)).deleteAttachment(id)
}

function getLog(c: EdgeContext, id?: string): LogStub {
  return (c.env as Bindings).DOCUMENT_LOGS.getByName(logObjectName(c, id))
}

async function deriveCatalogueId(peer: Uint8Array): Promise<string> {
  return toBase64url(await documentId(hash, peer, CATALOGUE_SALT))
}

/**
 * Returns what the caller's token must cover: the room for a room's document, and otherwise the
 * document itself. Every user may open their own catalogue, so for that it returns undefined.
 */
async function requiredScope(c: EdgeContext, peer: Uint8Array): Promise<string | undefined> {
  const room = requestedRoom(c)
  if (room !== undefined) {
    return room
  }

  const id = c.req.param('id')
  const isOwnCatalogue = id === (await deriveCatalogueId(peer))
  return isOwnCatalogue ? undefined : DOCUMENT_SCOPE + id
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
 * Passes the upgrade to the document's object. The client's first `read` frame travels in a
 * subprotocol, which saves a round trip.
 */
async function openLog(c: EdgeContext): Promise<Response> {
  const subprotocols = (c.req.header('Sec-WebSocket-Protocol') ?? '').split(',')
  const readSubprotocol = subprotocols
    .map((subprotocol) => subprotocol.trim())
    .find((subprotocol) => subprotocol.startsWith(READ_SUBPROTOCOL_PREFIX))
  if (readSubprotocol === undefined) {
    return refuseUpgrade(c.req.raw, 'bad-request')
  }

  const headers = {
    [DOCUMENT_HEADERS.id]: c.req.param('id') ?? '',
    [DOCUMENT_HEADERS.connectionId]: await deriveConnectionId(c),
    [DOCUMENT_HEADERS.read]: readSubprotocol.slice(READ_SUBPROTOCOL_PREFIX.length),
  }

  return getLog(c).fetch(await socketRequest(c, headers))
}

async function putShare(c: EdgeContext): Promise<Response> {
  const sender = c.get('userId')
  const sealed = c.get('bytes')
  const recipient = parsePeerId(c.req.param('peer') ?? '')

  if (sealed.length === 0) {
    return refuse(c, 400, 'malformed', 'the body is empty')
  }

  const deniedRights = c.get('lease')?.denied ?? 0
  const maySend = (deniedRights & DENIED.send) === 0
  if (sender === undefined || !maySend) {
    const message = 'sharing needs a token with a user id and the right to send'
    return refuse(c, 403, 'not-allowed', message)
  }

  const mayShare = await getLog(c).mayShare(c.get('pass').subject, recipient)
  if (!mayShare) {
    const message = 'only an admin can share a document, and only with a member'
    return refuse(c, 403, 'not-allowed', message)
  }

  const catalogue = getLog(c, await deriveCatalogueId(recipient))
  const share = { document: c.req.param('id') ?? '', sender, sealed, atMs: Date.now() }
  const isStored = await catalogue.putShare(share, await getPayer(c))
  if (!isStored) {
    const message = 'this user has too many shared documents that they have not opened'
    return refuse(c, 409, 'mailbox-full', message)
  }

  return c.json({})
}

async function deleteShare(c: EdgeContext): Promise<Response> {
  const recipient = parsePeerId(c.req.param('peer') ?? '')
  const isRecipient = equalBytes(recipient, c.get('pass').subject)

  // The recipient deletes the shares of all senders. Anyone else can delete only their own.
  const sender = isRecipient ? undefined : c.get('userId')
  if (isRecipient || sender !== undefined) {
    const catalogue = getLog(c, await deriveCatalogueId(recipient))
    await catalogue.deleteShares(c.req.param('id') ?? '', sender)
  }

  return c.json({})
}
