// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import * as t from '../../../protocol/core/base/formats/codec.ts'
import { decodeFrames } from '../../../protocol/features/topics/frames.ts'
import {
  PERMIT,
  parseCertificate,
  parseMessage,
} from '../../../protocol/features/topics/message.ts'
import type { Decoders } from '../../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/features/topics/frames.ts': {
    peerFrames: (bytes) => decodeFrames(bytes, 'peer'),
    relayFrames: (bytes) => decodeFrames(bytes, 'relay'),
  },
  'protocol/features/topics/message.ts': {
    parseMessage,
    parseCertificate,
    permit: (bytes) => t.tryDecode(PERMIT, bytes),
  },
}
