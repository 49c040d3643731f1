// Signs and verifies the requests with which a peer opens a circuit. A request travels through the
// forwarder that it names. If it were not signed, any peer could forge a request that names itself
// as the forwarder. The receiver would then use that circuit, and the forwarder that was really
// chosen would appear to fail.
//
// Each request has a sequence number, so that the forwarder cannot replay an old one.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { isKeyOf } from '../../../protocol/core/identity/keys.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import type { CircuitRoute } from '../../../protocol/features/connections/forwarder-table.ts'
import {
  type CircuitRequestKind,
  parseEndpointKey,
  toEndpointKey,
} from '../../../protocol/features/connections/frames.ts'
import type { FeatureHost } from '../../host/index.ts'

const CONTEXT = utf8('waypost/1 circuit request')
export const REQUEST = t.record({
  number: t.u32,
  publicKey: t.bytes(SIZES.signaturePublicKey),
  signature: t.bytes(SIZES.signature),
})

/**
 * Resolves to the encoded request. Its signature covers both ends, the forwarder and the number.
 */
export async function signRequest(
  { self }: FeatureHost,
  kind: CircuitRequestKind,
  to: string,
  route: CircuitRoute,
): Promise<Uint8Array> {
  const signed = signedBytes(kind, toEndpointKey(self), to, route)
  const signature = await self.key.sign(CONTEXT, signed)
  return t.encode(REQUEST, { number: route.sequence, publicKey: self.key.publicKey, signature })
}

/**
 * Resolves to the request's sequence number, or to undefined unless the peer `from` has requested a
 * circuit from us through this forwarder.
 */
export async function verifyRequest(
  host: FeatureHost,
  kind: CircuitRequestKind,
  from: string,
  forwarder: string,
  bytes: Uint8Array,
): Promise<number | undefined> {
  const { hash, signatures } = host.suite
  const request = t.tryDecode(REQUEST, bytes)
  if (request === undefined) {
    return undefined
  }

  const { number: sequence, publicKey, signature } = request

  // A peer id is a hash, so the request carries the public key, which must match that id.
  const isSendersKey = await isKeyOf(hash, parsePeerId(parseEndpointKey(from).id), publicKey)
  if (!isSendersKey) {
    return undefined
  }

  const signed = signedBytes(kind, from, toEndpointKey(host.self), { forwarder, sequence })
  const isValid = await signatures.verify(publicKey, CONTEXT, signed, signature)
  return isValid ? sequence : undefined
}

function signedBytes(
  kind: CircuitRequestKind,
  from: string,
  to: string,
  route: CircuitRoute,
): Uint8Array {
  return utf8(`${kind} ${from} ${route.forwarder} ${to} ${route.sequence}`)
}
