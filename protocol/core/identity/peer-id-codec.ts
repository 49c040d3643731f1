// The codec for peer ids. It has its own file because only features use it, so it stays out of a
// page's first script.

import type { Codec } from '../base/basic-codecs.ts'
import { PEER_ID_BYTES, type PeerId, parsePeerId, peerIdText } from './peer-id.ts'

/** A peer id as a field of a binary format. */
export const peerIdCodec: Codec<PeerId> = {
  write: (id, to) => to.bytes(parsePeerId(id)),
  read: (from) => peerIdText(from.bytes(PEER_ID_BYTES)),
}
