// Collects reports of whether direct WebRTC connections opened, and tells clients which attempts to
// skip because they rarely work between two internet providers and types of NAT. Together with
// its other metrics (isolate-report.ts), an isolate sends the attempts to the metrics service and
// receives the list of attempts to skip. No request therefore waits for the service.
//
// A client could lie about its peer's provider. It could also report on behalf of many networks. So
// the edge gives each endpoint a signed ticket that names its provider and address prefix, and a
// report must include the peer's ticket. A ticket is bound to `tab`, the connection id of its
// endpoint.

import * as v from 'valibot'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { HOUR_MS } from '../../../protocol/core/base/units.ts'
import { equalMacs } from '../../../protocol/core/crypto/equal-macs.ts'
import type { AttemptInfo } from '../../../protocol/core/edge/bootstrap.ts'
import { NAT_TYPES } from '../../../protocol/core/webrtc/paths/nat.ts'
import type { AttemptEnd } from '../../../protocol/features/monitoring/attempts.ts'
import { getAddressOrPrefix } from '../../core/client-address.ts'
import { keyedHash } from '../../core/edge-keys.ts'
import type { EdgeContext, Routes } from '../../core/feature.ts'
import { getPayer } from '../../core/payments.ts'
import { refuse } from '../../core/refusal.ts'
import { route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import { getCfProperties } from '../../routing/region.ts'
import { bufferAttempt, isMonitoringEnabled, listAttemptsToSkip } from './isolate-report.ts'

/** Maximum size of the request body. Real reports are about 150 bytes. */
const ATTEMPT_REPORT_BYTES_MAX = 512

const nat = v.picklist(NAT_TYPES)
const AttemptReport = s.strictObject({
  nat,
  peer: s.strictObject({ tab: v.string(), nat, ticket: v.string() }),
  opened: v.boolean(),
})

export const attemptRoutes: Routes = {
  'POST /v1/attempts': route({
    summary: 'Report the outcome of a direct connection attempt',
    priority: 'low',
    access: { right: 'join' },
    query: { network: s.network },
    body: s.json("The caller's NAT, the peer, and whether the connection opened", AttemptReport),
    bytesMax: ATTEMPT_REPORT_BYTES_MAX,
    responses: {
      204: {
        description: 'The report was received. It may be ignored if the caller has sent too many',
      },
    },
    errors: { 400: ['malformed'] },
    async handler(c) {
      const { nat, opened, peer } = c.req.valid('json')
      const peerProvider = await verifyTicket(c, peer.ticket, peer.tab)
      if (!peerProvider) {
        return refuse(
          c,
          400,
          'malformed',
          'the ticket is invalid, has expired, or belongs to another peer',
        )
      }

      const ownProvider = await getProviderInfo(c)
      if (ownProvider !== undefined && isMonitoringEnabled(c.env)) {
        // The metrics service limits the rows that each client makes it write. `payer` is the
        // client.
        const payer = await getPayer(c)
        const ownEnd = { ...ownProvider, nat }
        const peerEnd = { ...peerProvider, nat: peer.nat }
        bufferAttempt({ ends: [ownEnd, peerEnd], opened, payer })
      }

      return c.body(null, 204)
    },
  }),
}

/** The schema of `attempts` in the bootstrap response, which a client fetches when it starts. */
export const attemptsField = s.described(
  "Present if the request has `tab` and the edge knows the caller's provider",
  v.optional(
    v.object({
      ticket: s.described(
        "A signed statement of the caller's provider, which peers include in their reports",
        v.string(),
      ),
      rarelyWorking: s.described(
        "Kinds of attempts to skip: the caller's NAT, and the peer's provider and NAT",
        v.array(v.string()),
      ),
    }),
  ),
)

/** Resolves to that field: the caller's ticket, and the attempts that it should skip. */
export async function attemptInfo(
  c: EdgeContext,
  tab: string | undefined,
): Promise<{ readonly attempts?: AttemptInfo }> {
  if (tab === undefined || !isMonitoringEnabled(c.env)) {
    return {}
  }

  const providerInfo = await getProviderInfo(c)
  if (providerInfo === undefined) {
    return {}
  }

  const ticket = await makeTicket(c, providerInfo, tab)
  return { attempts: { ticket, rarelyWorking: listAttemptsToSkip(providerInfo.provider) } }
}

// ---- tickets ------------------------------------------------------------------------------------

/** How long a ticket is accepted in reports. */
const TICKET_VALID_HOURS = 24

/** Where on the internet an endpoint is: its provider, and a hash of its address prefix. */
export type ProviderInfo = Omit<AttemptEnd, 'nat'>

const PREFIX_BYTES = 3
const MAC_BYTES = 12

/** Returns undefined if the platform provides no location for the request. */
async function getProviderInfo(c: EdgeContext): Promise<ProviderInfo | undefined> {
  const provider = getCfProperties(c.req.raw).asn
  const address = getAddressOrPrefix(c.req.raw)
  if (typeof provider !== 'number' || address === undefined) {
    return undefined
  }

  // The first three groups of an address are a /24 in IPv4 and a /48 in IPv6.
  const hash = await keyedHash(c.env, `prefix ${address.split(/[.:]/, 3).join(' ')}`)
  return { provider, prefix: toBase64url(hash.subarray(0, PREFIX_BYTES)) }
}

/** A ticket has the form `provider.prefix.hour.mac`, where `hour` is when it was issued. */
async function makeTicket(
  c: EdgeContext,
  { provider, prefix }: ProviderInfo,
  tab: string,
  hour = Math.floor(Date.now() / HOUR_MS),
): Promise<string> {
  const claims = `${provider}.${prefix}.${hour}`
  const mac = await keyedHash(c.env, `ticket ${claims} ${tab}`)
  return `${claims}.${toBase64url(mac.subarray(0, MAC_BYTES))}`
}

/** Returns undefined if the ticket is forged, has expired, or belongs to another endpoint. */
async function verifyTicket(
  c: EdgeContext,
  ticket: string,
  tab: string,
): Promise<ProviderInfo | undefined> {
  const match = /^(\d+)\.([\w-]+)\.(\d+)\./.exec(ticket)
  if (match === null) {
    return undefined
  }

  const [, provider, prefix = '', hour] = match
  const ageInHours = Date.now() / HOUR_MS - Number(hour)
  if (ageInHours >= TICKET_VALID_HOURS) {
    return undefined
  }

  const providerInfo = { provider: Number(provider), prefix }
  const expected = await makeTicket(c, providerInfo, tab, Number(hour))
  return equalMacs(utf8(expected), utf8(ticket)) ? providerInfo : undefined
}
