// Encodes this client's *announcement*, the DHT record in which a peer describes itself. It holds
// the fields that the application passed to `dht.announce`. If there is space left, the client adds
// the proof of its node id in the peer-to-peer mesh, and the edges that it uses.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { DHT_ANNOUNCEMENT_BYTES_MAX } from '../../protocol/dht/limits.ts'
import { encodeAnnouncement, type NodeClaim } from '../../protocol/dht/records/announcement.ts'
import type { AboutPeer } from './api.ts'

/** Number of bytes to reserve in the announcement's JSON for the proof of this client's node id. */
const NODE_CLAIM_BYTES = 64

/** The fields that the client adds to those of the application. */
interface ClientFields {
  node?: NodeClaim | undefined
  edges?: readonly string[] | undefined
}

/** Fills in the fields that the application has omitted. */
export function completeFields(about: AboutPeer, detectedRegion = ''): Required<AboutPeer> {
  const { addresses = [], capabilities = [], rooms = [], mailbox = false } = about
  return { addresses, capabilities, rooms, mailbox, region: about.region ?? detectedRegion }
}

/**
 * Encodes an announcement. Throws a RangeError if the application's fields are invalid or too long.
 */
export function encodeOwnAnnouncement(
  fields: Required<AboutPeer>,
  { node, edges = [] }: ClientFields = {},
): Uint8Array<ArrayBuffer> {
  const bytes = encodeAnnouncement(fields)

  // The application's fields come first. The node id and then the edges get the remaining space.
  let bytesLeft = DHT_ANNOUNCEMENT_BYTES_MAX - bytes.length
  const tryReserve = (byteCount: number) => {
    if (byteCount > bytesLeft) {
      return false
    }

    bytesLeft -= byteCount
    return true
  }

  const included: ClientFields = {}
  if (node !== undefined && tryReserve(NODE_CLAIM_BYTES)) {
    included.node = node
  }

  if (edges.length > 0 && tryReserve(utf8(JSON.stringify({ edges })).length)) {
    included.edges = edges
  }

  return encodeAnnouncement({ ...fields, ...included })
}
