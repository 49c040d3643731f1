// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { REQUEST } from '../../client/connections/circuit-requests.ts'
import { placementCodec, tryDecodeFrame } from '../../protocol/connections/frames.ts'
import { parseProfile } from '../../protocol/connections/paths/profile.ts'
import { type Decoders, ofCodec, ofText } from '../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/connections/frames.ts': { tryDecodeFrame, placement: ofCodec(placementCodec) },
  'protocol/connections/paths/profile.ts': { parseProfile: ofText(parseProfile) },
  'client/connections/circuit-requests.ts': { circuitRequest: ofCodec(REQUEST) },
}
