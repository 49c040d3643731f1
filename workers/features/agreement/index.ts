// The routes of agreements, with which the peers of a room decide on proposals together. The Worker
// admits a peer just as it would to the room, and connects it to the room's *log*, the Durable
// Object that orders proposals and stores decisions.

import type { AgreementLog } from '../../../durable-objects/features/agreement/index.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import {
  agreementObjectName,
  CALLER_HEADER,
  type Caller,
} from '../../../protocol/features/agreement/log-object.ts'
import {
  AGREEMENT_SETTINGS,
  findRoomSetting,
  type RoomLists,
} from '../../../protocol/features/agreement/settings.ts'
import { getAddressOrPrefix } from '../../core/client-address.ts'
import { keyedHash } from '../../core/edge-keys.ts'
import type { EdgeContext, EdgeFeature, Env, Namespace, Stub } from '../../core/feature.ts'
import { refuseUpgrade } from '../../core/refusal.ts'
import { type RouteContext, route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import { socketRequest, socketRoute } from '../../core/sockets.ts'

type LogStub = Stub<AgreementLog>

interface Bindings extends Env, RoomLists {
  readonly AGREEMENT_LOGS: Namespace<LogStub>
}

const path = {
  room: s.described('The room that the agreement belongs to', s.roomName),
}
const query = { network: s.network, tag: s.passwordTag }
type LogContext = RouteContext<{ path: typeof path; query: typeof query }>

/** The leading groups of an IP address that form its block: a /24 in IPv4, or a /48 in IPv6. */
const BLOCK_GROUPS = 3
const BLOCK_HASH_BYTES = 12
const NOT_LISTED =
  'agreements are not enabled for this room; add it to the setting AGREEMENT_ROOMS of the edge'
const NOT_FOR_PASSWORDS =
  'this room has a password; add it to the setting AGREEMENT_PASSWORD_ROOMS of the edge'

export const agreement: EdgeFeature = {
  name: 'agreement',
  objects: { AGREEMENT_LOGS: 'AgreementLog' },
  settings: AGREEMENT_SETTINGS,
  routes: {
    ...socketRoute('/v1/agreements/:room', {
      summary: "Open the socket of a room's agreement",
      access: { right: 'join' },
      description:
        'The join request and the pass are sent as subprotocols, as for a room. The frames are described in protocol/features/agreement/README.md.',
      path,
      query,
      handler: openLog,
      findObject: findLog,
    }),
    'DELETE /v1/agreements/:room': route({
      summary: "Delete a room's agreement and lift its bans, so that the room can found a new one",
      access: 'admin',
      path,
      query,
      responses: { 204: { description: 'The room has no agreement' } },
      async handler(c) {
        // The settings are not consulted, because they may have listed the room in the past.
        await getLog(c).erase()
        return c.body(null, 204)
      },
    }),
  },
}

/** The query's `tag` is derived from the room's password, and each tag has a log of its own. */
function getLog(c: LogContext): LogStub {
  const { room } = c.req.valid('param')
  const name = agreementObjectName(c.get('network'), room, c.req.valid('query').tag ?? '')
  return (c.env as Bindings).AGREEMENT_LOGS.getByName(name)
}

/** Returns the room's log, or undefined unless the edge's settings allow this room an agreement. */
function findLog(c: LogContext): LogStub | undefined {
  const setting = findRoomSetting(c.env as Bindings, c.req.valid('param').room)
  const hasPassword = Boolean(c.req.valid('query').tag)
  const allowsPassword = setting === 'AGREEMENT_PASSWORD_ROOMS'
  if (setting === undefined || (hasPassword && !allowsPassword)) {
    return undefined
  }

  return getLog(c)
}

/** Forwards the WebSocket request to the log, with a header that says who the caller is. */
async function openLog(c: LogContext): Promise<Response> {
  const request = c.req.raw
  const log = findLog(c)
  if (log === undefined) {
    const detail = c.req.valid('query').tag ? NOT_FOR_PASSWORDS : NOT_LISTED
    return refuseUpgrade(request, 'not-allowed', 0, detail)
  }

  // A connection id is the text form of the session id in the join request.
  const { peer, session } = c.get('join')
  const caller: Caller = {
    peer: peerIdText(peer),
    connectionId: toBase64url(session),
    block: await hashAddressBlock(c),
    pass: c.get('newPass') ?? '',
  }

  return log.fetch(await socketRequest(c, { [CALLER_HEADER]: JSON.stringify(caller) }))
}

/** Returns a keyed hash of the caller's block of IP addresses, or '' if it has no address. */
async function hashAddressBlock(c: EdgeContext): Promise<string> {
  const addressGroups = getAddressOrPrefix(c.req.raw)?.split(/[.:]/)
  if (addressGroups === undefined) {
    return ''
  }

  const block = addressGroups.slice(0, BLOCK_GROUPS).join(',')
  const hash = await keyedHash(c.env, `agreement block ${block}`)
  return toBase64url(hash.subarray(0, BLOCK_HASH_BYTES))
}
