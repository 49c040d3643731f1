// Collects reports of whether direct WebRTC connections opened, and tells clients which attempts to
// skip because they rarely work between two internet providers and types of NAT. As part of its
// regular report (isolate-report.ts), an isolate sends the attempts to the metrics service and
// receives the list of attempts to skip. No request therefore waits for the service.
//
// Clients could lie about their providers, so the bootstrap response gives each *endpoint* (one
// running client, such as a tab) a signed *ticket* that names its provider and address prefix. A
// client passes its ticket to the peer, and the peer includes that ticket when it reports the
// attempt. As a result, neither end can claim a different provider, or report on behalf of many
// networks. A ticket is bound to `tab`, the connection id of its endpoint.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import { equalMacs } from '../../protocol/core/crypto/equal-macs.ts'
import type { AttemptInfo } from '../../protocol/core/edge/bootstrap.ts'
import { ATTEMPT_REPORTS_MAX } from '../../protocol/core/webrtc/paths/limits.ts'
import { NAT_TYPES } from '../../protocol/core/webrtc/paths/nat.ts'
import type { AttemptEnd } from '../../protocol/monitoring/attempts.ts'
import { getPayer } from '../core/budget.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { getClientAddress, keyedHash } from '../core/middleware/client-address.ts'
import { refuse } from '../core/refusal.ts'
import { getCfProperties } from '../core/region.ts'
import * as s from '../core/schema.ts'
import { directAttempts, reportPeriodMs } from './isolate-report.ts'

/**
 * Maximum number of attempts that an isolate buffers until its next report. Further attempts are
 * dropped.
 */
const ATTEMPTS_WAITING_MAX = 256
/** Maximum size of the request body. Real reports are about 150 bytes. */
const ATTEMPT_REPORT_BYTES_MAX = 512
/** How long a ticket is accepted in reports. */
const TICKET_VALID_HOURS = 24

/** Where on the internet an endpoint is: its provider, and a hash of its address prefix. */
type Origin = Omit<AttemptEnd, 'nat'>

const PREFIX_BYTES = 3
const MAC_BYTES = 12

/** Returns undefined if the platform provides no location for the request. */
async function getOrigin(c: EdgeContext): Promise<Origin | undefined> {
  const provider = getCfProperties(c.req.raw).asn
  const address = getClientAddress(c.req.raw)
  if (typeof provider !== 'number' || address === undefined) {
    return undefined
  }

  // The first three groups of an address are a /24 in IPv4 and a /48 in IPv6.
  const hash = await keyedHash(c.env, `prefix ${address.split(/[.:]/, 3).join(' ')}`)
  return { provider, prefix: toBase64url(hash.subarray(0, PREFIX_BYTES)) }
}

async function makeTicket(
  c: EdgeContext,
  { provider, prefix }: Origin,
  tab: string,
  hour = Math.floor(Date.now() / HOUR_MS),
): Promise<string> {
  const claims = `${provider}.${prefix}.${hour}`
  const mac = await keyedHash(c.env, `ticket ${claims} ${tab}`)
  return `${claims}.${toBase64url(mac.subarray(0, MAC_BYTES))}`
}

/** Returns undefined if the ticket is forged, has expired, or belongs to another endpoint. */
async function readTicket(
  c: EdgeContext,
  ticket: string,
  tab: string,
): Promise<Origin | undefined> {
  const [, provider, prefix = '', hour] = /^(\d+)\.([\w-]+)\.(\d+)\./.exec(ticket) ?? []

  // If the ticket is malformed, its age is NaN, which fails this comparison too.
  const isFresh = Date.now() / HOUR_MS - Number(hour) < TICKET_VALID_HOURS
  if (!isFresh) {
    return undefined
  }

  const origin = { provider: Number(provider), prefix }
  const expected = await makeTicket(c, origin, tab, Number(hour))
  return equalMacs(utf8(expected), utf8(ticket)) ? origin : undefined
}

const nat = s.oneOf(NAT_TYPES)
const Report = s.object({
  nat,
  peer: s.object({ tab: s.text(), nat, ticket: s.text() }),
  opened: s.flag,
})

export const attemptRoutes: Routes = {
  'POST /v1/attempts': {
    summary: 'Report the outcome of a direct connection attempt',
    priority: 'low',
    access: { right: 'join' },
    query: { network: s.networkName },
    body: s.json("The caller's NAT, the peer, and whether the connection opened", Report),
    bytesMax: ATTEMPT_REPORT_BYTES_MAX,
    responses: {
      204: {
        description: 'The report was received. It may be ignored if the caller has sent too many',
      },
    },
    errors: { 400: ['malformed'] },
    handler: reportAttempt,
  },
}

export const attemptsField = s.optional(
  s.described(
    "Present if the request has `tab` and the edge knows the caller's provider",
    s.object({
      ticket: s.described(
        "A signed statement of the caller's provider, which peers include in their reports",
        s.text(),
      ),
      rarelyWorking: s.described(
        "Kinds of attempts to skip: the caller's NAT, and the peer's provider and NAT",
        s.list(s.text()),
      ),
    }),
  ),
)

export async function attemptInfo(c: EdgeContext): Promise<{ readonly attempts?: AttemptInfo }> {
  const tab = c.req.query('tab')
  if (tab === undefined || reportPeriodMs(c.env) === 0) {
    return {}
  }

  const origin = await getOrigin(c)
  if (origin === undefined) {
    return {}
  }

  const ticket = await makeTicket(c, origin, tab)
  const rarelyWorking = directAttempts.rarelyWorking.get(origin.provider) ?? []
  return { attempts: { ticket, rarelyWorking: [...rarelyWorking] } }
}

async function reportAttempt(c: EdgeContext): Promise<Response> {
  const { nat, opened, peer } = c.get('body') as s.TypeOf<typeof Report>
  const peerOrigin = await readTicket(c, peer.ticket, peer.tab)
  if (!peerOrigin) {
    return refuse(
      c,
      400,
      'malformed',
      'the ticket is invalid, has expired, or belongs to another peer',
    )
  }

  const ownOrigin = await getOrigin(c)
  if (ownOrigin !== undefined && reportPeriodMs(c.env) > 0) {
    const payer = await getPayer(c)
    const { waiting } = directAttempts

    // Reports from a single address prefix must not be able to fill the buffer.
    const fromSamePrefix = waiting.filter(({ ends }) => ends[0].prefix === ownOrigin.prefix).length
    if (waiting.length < ATTEMPTS_WAITING_MAX && fromSamePrefix < ATTEMPT_REPORTS_MAX) {
      waiting.push({
        ends: [
          { ...ownOrigin, nat },
          { ...peerOrigin, nat: peer.nat },
        ],
        opened,
        payer,
      })
    }
  }

  return c.body(null, 204)
}
