// The announcement of a client: what the application says, and its mesh node and edges if there is room for them.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { DHT_ANNOUNCEMENT_BYTES_MAX } from '../../protocol/dht/limits.ts'
import { type Announcement, encodeAnnouncement } from '../../protocol/dht/records/announcement.ts'

/** Length of a node's claim as JSON. */
const NODE_CLAIM_BYTES = 64

export type ClientFields = Pick<Announcement, 'node' | 'edges'>

/** Throws a RangeError if the application says too much, or something malformed. */
export function announcementOf(
  fields: Omit<Announcement, keyof ClientFields>,
  { node, edges = [] }: ClientFields = {},
): Uint8Array<ArrayBuffer> {
  const bytes = encodeAnnouncement(fields)
  let room = DHT_ANNOUNCEMENT_BYTES_MAX - bytes.length
  const fits = (bytesMore: number) => {
    if (bytesMore > room) return false
    room -= bytesMore
    return true
  }
  const ours: { node?: Announcement['node']; edges?: Announcement['edges'] } = {}
  if (node !== undefined && fits(NODE_CLAIM_BYTES)) ours.node = node
  if (edges.length > 0 && fits(utf8(JSON.stringify({ edges })).length)) ours.edges = edges
  return encodeAnnouncement({ ...fields, ...ours })
}
