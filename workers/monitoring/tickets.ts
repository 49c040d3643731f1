// Signs and verifies the tickets that prove where on the internet a client is.
//
// Clients report whether their attempts to connect directly succeed, so the edge learns between
// which internet providers that rarely works (attempts.ts). A client could lie about either end's
// provider, or report on behalf of many networks.
//
// The edge therefore gives each *endpoint* (one running client, such as a tab) a signed *ticket*
// that names its provider and address prefix. The endpoint passes it to its peer, which includes it
// in the report. A ticket is bound to `tab`, the connection id of its endpoint.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import { equalMacs } from '../../protocol/core/crypto/equal-macs.ts'
import type { AttemptEnd } from '../../protocol/monitoring/attempts.ts'
import { keyedHash } from '../core/admission-context.ts'
import type { EdgeContext } from '../core/feature.ts'
import { getAddressOrPrefix } from '../core/middleware/client-address.ts'
import { getCfProperties } from '../core/region.ts'

/** How long a ticket is accepted in reports. */
const TICKET_VALID_HOURS = 24

/** Where on the internet an endpoint is: its provider, and a hash of its address prefix. */
export type ProviderInfo = Omit<AttemptEnd, 'nat'>

const PREFIX_BYTES = 3
const MAC_BYTES = 12

/** Returns undefined if the platform provides no location for the request. */
export async function getProviderInfo(c: EdgeContext): Promise<ProviderInfo | undefined> {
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
export async function makeTicket(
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
export async function verifyTicket(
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
