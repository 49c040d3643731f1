// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { tryDecode } from '../../../protocol/core/base/formats/codec.ts'
import { pureHash } from '../../../protocol/core/crypto/noble-classical.ts'
import {
  decodeMessage,
  decodeProposal,
  PROOF,
} from '../../../protocol/features/agreement/crypto/wire.ts'
import { EDGE_FRAME } from '../../../protocol/features/agreement/edge-frames.ts'
import { type Decoders, ofCodec } from '../../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/features/agreement/crypto/wire.ts': {
    decodeProposal: (bytes) => decodeProposal(pureHash, bytes),
    decodeMessage: (bytes) => decodeMessage(pureHash, bytes),
    proof: (bytes) => tryDecode(PROOF, bytes),
  },
  'protocol/features/agreement/edge-frames.ts': { edgeFrame: ofCodec(EDGE_FRAME) },
}
