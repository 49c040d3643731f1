// Shared documents: opens the socket of a document's log for callers that have a pass and the access key.

import { leaseHeader } from '../../protocol/core/access/lease.ts'
import { CAPABILITY, checkPass } from '../../protocol/core/crypto/admission/pass.ts'
import { offeredPass, offersWaypost } from '../../protocol/core/room/upgrade-headers.ts'
import { fromBase64url } from '../../protocol/core/wire/base64url-decoder.ts'
import { SUBPROTOCOL } from '../../protocol/core/wire/frame-registry.ts'
import { documentId } from '../../protocol/documents/crypto/document-keys.ts'
import { ACCESS_KEY_PREFIX } from '../../protocol/documents/frames.ts'
import { DOCUMENT_BYTES_MAX } from '../../protocol/documents/limits.ts'
import { leaseRoute, splitCredentials } from '../core/access/authorization.ts'
import { passCode, type Refused, refusalOnSocket } from '../core/admission.ts'
import { passCheck } from '../core/admission-context.ts'
import type { EdgeContext, EdgeFeature, Env, Namespace, RoomStub } from '../core/feature.ts'
import { addressHeader } from '../core/middleware/client-address.ts'
import { type DocumentStub, newDocumentWaitMs } from '../core/middleware/new-documents.ts'
import { isUpgrade, refuse, refuseUpgrade } from '../core/refusal.ts'
import { SOCKET } from '../core/routes/rooms.ts'
import { described, networkName, text } from '../core/schema.ts'

interface Bindings extends Env {
  readonly DOCUMENT_LOGS: Namespace<RoomStub & DocumentStub>
}

const path = { id: described('The hash of the access key', text({ pattern: '^[A-Za-z0-9_-]{43}$' })) }
const query = { network: networkName }

export const documents: EdgeFeature = {
  name: 'documents',
  objects: { DOCUMENT_LOGS: 'DocumentLog' },
  settings: { DOCUMENT_BYTES_MAX },
  routes: {
    'GET /v1/documents/:id': {
      summary: 'Open the socket of a shared document',
      description: 'Pass and access key are subprotocols: see protocol/documents/frames.ts.',
      priority: 'high',
      path,
      query,
      answers: { 101: SOCKET },
      errors: { 426: ['upgrade-required'] },
      handler: openLog,
    },
    'POST /v1/documents/:id/lease': leaseRoute({ access: 'rooms', path, query }, logOf),
  },
}

function logOf(c: EdgeContext): RoomStub & DocumentStub {
  return (c.env as Bindings).DOCUMENT_LOGS.getByName(`${c.get('network')}/${c.req.param('id')}`)
}

async function openLog(c: EdgeContext): Promise<Response> {
  if (!isUpgrade(c.req.raw))
    return refuse(c, 426, 'upgrade-required', 'a document is a WebSocket', {
      headers: { Upgrade: 'websocket' },
    })
  const refusal = await refusalOf(c)
  if (refusal !== undefined)
    return refuseUpgrade(c.req.raw, refusal.code, refusal.retryAfterMs, refusal.detail)
  const waitMs = await newDocumentWaitMs(c, logOf(c))
  if (waitMs > 0) return refuseUpgrade(c.req.raw, 'rate-limited', waitMs)
  const headers = {
    Upgrade: 'websocket',
    ...leaseHeader(c.get('lease')),
    ...(await addressHeader(c.req.raw, c.env)),
    'Sec-WebSocket-Protocol': SUBPROTOCOL,
  }
  return logOf(c).fetch(new Request(c.req.url, { headers }))
}

async function refusalOf(c: EdgeContext): Promise<Omit<Refused, 'admitted'> | undefined> {
  const offered = c.req.header('Sec-WebSocket-Protocol') ?? ''
  if (!offersWaypost(offered)) return { code: 'version-mismatch' }
  const { hash, ring } = await passCheck(c.env)
  const shown = splitCredentials(offeredPass(offered) ?? '')
  const pass = await checkPass(hash, ring, shown.pass, { network: c.get('network') }, Date.now())
  if (typeof pass === 'string') return { code: passCode(pass) }
  if ((pass.capabilities & CAPABILITY.rooms) === 0) return { code: 'pass-foreign' }
  const part = offered
    .split(',')
    .map((each) => each.trim())
    .find((each) => each.startsWith(ACCESS_KEY_PREFIX))
  const key = part && fromBase64url(part.slice(ACCESS_KEY_PREFIX.length))
  if (!key || (await documentId(hash, key)) !== c.req.param('id'))
    return { code: 'not-allowed', detail: 'the access key does not belong to this document' }
  return refusalOnSocket(c, pass.subject, 'join')
}
