// Finds the Durable Object that stores a document, which is called its log.

import * as v from 'valibot'
import type { DocumentLog } from '../../../durable-objects/features/documents/index.ts'
import { DOCUMENT_SCOPE } from '../../../protocol/core/access/access.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import { deriveCatalogueId } from '../../../protocol/features/documents/crypto/document-id.ts'
import { hash } from '../../core/edge-keys.ts'
import type { EdgeContext, Env, Namespace, Stub } from '../../core/feature.ts'
import type { RouteContext } from '../../core/route.ts'
import * as s from '../../core/schema.ts'

export type LogStub = Stub<DocumentLog>

interface Bindings extends Env {
  readonly DOCUMENT_LOGS: Namespace<LogStub>
}

interface DocumentAddress {
  readonly id: string
  /** Set if this is a room's own document. */
  readonly room?: string | undefined
}

const path = { id: s.described("The document's id", s.base64urlBytes(SIZES.hash)) }
const query = {
  network: s.network,
  room: s.described("The room's name, if this is a room's document", v.optional(s.roomName)),
}
export type DocumentContext = RouteContext<{ path: typeof path; query: typeof query }>

/** The parameters and the access rule of the routes that reach into one document. */
export const DOCUMENT_ROUTE = {
  access: { right: 'join', scope: requiredScope },
  path,
  query,
} as const

/**
 * Returns what the caller's token must cover: the room for a room's document, and otherwise the
 * document itself. Every user may open their own catalogue,
 * so for that it returns undefined.
 */
async function requiredScope(c: DocumentContext, peer: Uint8Array): Promise<string | undefined> {
  const room = requestedRoom(c)
  if (room !== undefined) {
    return room
  }

  const { id } = c.req.valid('param')
  const isOwnCatalogue = id === (await deriveCatalogueId(hash, peer))
  return isOwnCatalogue ? undefined : DOCUMENT_SCOPE + id
}

/**
 * For a room's document, the name includes the room. A caller whose token covers only another room,
 * or only the document's id, thus reaches a different object. The object's webhook reports
 * the room in this name.
 */
export function logObjectName(c: EdgeContext, { id, room }: DocumentAddress): string {
  const name = room === undefined ? id : `${id}/${room}`
  return `${c.get('network')}/${name}`
}

export function getLog(c: EdgeContext, address: DocumentAddress): LogStub {
  return (c.env as Bindings).DOCUMENT_LOGS.getByName(logObjectName(c, address))
}

export function getRequestedLog(c: DocumentContext): LogStub {
  return getLog(c, requestedDocument(c))
}

export function requestedDocument(c: DocumentContext): DocumentAddress {
  return { id: c.req.valid('param').id, room: requestedRoom(c) }
}

/** Returns the room whose document the request concerns, if any. */
export function requestedRoom(c: DocumentContext): string | undefined {
  // Waypost's internal rooms have reserved names, and are open to every token. Naming one must not
  // give access to a document, so the token then has to cover the document's id.
  const { room } = c.req.valid('query')
  return room !== undefined && isReservedName(room) ? undefined : room
}

/** False if the caller's token is read-only. An edge without tokens withholds no rights. */
export function tokenAllowsWriting(c: EdgeContext): boolean {
  const withheldRights = c.get('lease')?.denied ?? 0
  return (withheldRights & DENIED.send) === 0
}
