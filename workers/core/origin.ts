// Writes a member's origin into its join of a group (protocol/core/room/origin.ts).

import { concat } from '../../protocol/core/crypto/suite.ts'
import { encodeOrigin, placeOf } from '../../protocol/core/room/origin.ts'
import type { JoinFrame } from '../../protocol/core/wire/frames.ts'
import type { EdgeContext } from './feature.ts'
import { keyedHash } from './middleware/client-address.ts'

/** The data that Cloudflare adds to a request. A local edge may have none. */
interface Located {
  readonly cf?: { readonly latitude?: unknown; readonly longitude?: unknown; readonly asn?: unknown }
}

export async function withOrigin(c: EdgeContext, join: JoinFrame): Promise<JoinFrame> {
  const { latitude, longitude, asn } = (c.req.raw as unknown as Located).cf ?? {}
  const mac = typeof asn === 'number' ? await keyedHash(c.env, `ASN ${asn} in ${c.get('network')}`) : []
  const [high = 0, middle = 0, low = 0] = mac
  const origin = encodeOrigin({
    place: placeOf(Number(latitude), Number(longitude)),
    network: (high << 16) | (middle << 8) | low,
    joinedAtSeconds: Math.floor(Date.now() / 1_000),
  })
  return { ...join, metadata: concat([origin, join.metadata]) }
}
