// Hashes the names of networks and origins, so that signed messages have a fixed length.

import { utf8, Writer } from '../base/bytes.ts'
import { AUDIENCE_LABEL, NETWORK_LABEL } from '../crypto/contexts.ts'
import type { Hash } from '../crypto/suite.ts'

export const NETWORK_TAG_BYTES = 8

/** Returns the hash of `label ‖ length 2 ‖ origin ‖ length 2 ‖ network`: the edge and the network that a pass is for. */
export function audienceOf(hash: Hash, origin: string, network: string): Promise<Uint8Array> {
  const [o, n] = [utf8(origin), utf8(network)]
  const named = new Writer(256).bytes(AUDIENCE_LABEL).u16(o.length).bytes(o).u16(n.length).bytes(n)
  return hash.sha256(named.done())
}

/**
 * Returns the network as it stands in a pass. Eight bytes are enough: to find a second network with the same tag takes 2^64 attempts, and
 * two networks of one's own with the same tag are of no use.
 */
export async function networkTag(hash: Hash, network: string): Promise<Uint8Array> {
  if (lastTag?.network !== network) {
    const digest = await hash.sha256(NETWORK_LABEL, utf8(network))
    lastTag = { network, tag: digest.subarray(0, NETWORK_TAG_BYTES) }
  }
  return lastTag.tag
}

/** Most edges serve one network, and need its tag for each request. */
let lastTag: { readonly network: string; readonly tag: Uint8Array } | undefined
