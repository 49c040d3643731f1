// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { tryDecodePex } from '../../protocol/peer-exchange/frames.ts'
import type { Decoders } from '../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/peer-exchange/frames.ts': { tryDecodePex },
}
