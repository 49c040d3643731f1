// A ticket names the provider and the address prefix of a tab, and the edge signs it. A client gives its ticket to a peer, and the peer
// shows it when it reports their attempt. So neither end can claim another provider, or vote as many networks.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { equalMacs } from '../../protocol/core/crypto/suite.ts'
import type { AttemptEnd } from '../../protocol/monitoring/attempts.ts'
import { TICKET_VALID_HOURS } from '../../protocol/monitoring/limits.ts'
import type { EdgeContext } from '../core/feature.ts'
import { addressOf, keyedHash } from '../core/middleware/client-address.ts'

export type Origin = Omit<AttemptEnd, 'nat'>

const PREFIX_BYTES = 3
const MAC_BYTES = 12
const HOUR_MS = 3_600_000

/** Returns undefined if the platform does not say where the request comes from. */
export async function originOf(c: EdgeContext): Promise<Origin | undefined> {
  const provider = (c.req.raw as { cf?: { asn?: unknown } }).cf?.asn
  const address = addressOf(c.req.raw)
  if (typeof provider !== 'number' || address === undefined) return undefined
  // Three groups are a /24 of IPv4, and a /48 of IPv6.
  const hash = await keyedHash(c.env, `prefix ${address.split(/[.:]/, 3).join(' ')}`)
  return { provider, prefix: toBase64url(hash.subarray(0, PREFIX_BYTES)) }
}

export async function makeTicket(
  c: EdgeContext,
  { provider, prefix }: Origin,
  tab: string,
  hour = Math.floor(Date.now() / HOUR_MS),
): Promise<string> {
  const claims = `${provider}.${prefix}.${hour}`
  const mac = await keyedHash(c.env, `ticket ${claims} ${tab}`)
  return `${claims}.${toBase64url(mac.subarray(0, MAC_BYTES))}`
}

/** Returns undefined if the ticket is forged, too old, or of another tab. */
export async function readTicket(c: EdgeContext, ticket: string, tab: string): Promise<Origin | undefined> {
  const [, provider, prefix = '', hour] = /^(\d+)\.([\w-]+)\.(\d+)\./.exec(ticket) ?? []
  if (!(Date.now() / HOUR_MS - Number(hour) < TICKET_VALID_HOURS)) return undefined
  const origin = { provider: Number(provider), prefix }
  return equalMacs(utf8(await makeTicket(c, origin, tab, Number(hour))), utf8(ticket)) ? origin : undefined
}
