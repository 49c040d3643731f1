// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import {
  CHECKPOINT,
  CONTENT,
  MESSAGE,
  ORDER,
  OUTCOMES,
  PROOF,
  SUMMARY,
} from '../../../protocol/features/dag/crypto/wire.ts'
import { type Decoders, ofCodec } from '../../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/features/dag/crypto/wire.ts': {
    content: ofCodec(CONTENT),
    checkpoint: ofCodec(CHECKPOINT),
    order: ofCodec(ORDER),
    summary: ofCodec(SUMMARY),
    proof: ofCodec(PROOF),
    message: ofCodec(MESSAGE),
  },
  'protocol/features/dag/outcomes.ts': { outcomes: ofCodec(OUTCOMES) },
}
