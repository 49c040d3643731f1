// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { REQUEST } from '../../../client/features/connections/circuit-requests.ts'
import { placementCodec, tryDecodeFrame } from '../../../protocol/features/connections/frames.ts'
import { parseProfile } from '../../../protocol/features/connections/paths/profile.ts'
import { type Decoders, ofCodec, ofText } from '../../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/features/connections/frames.ts': { tryDecodeFrame, placement: ofCodec(placementCodec) },
  'protocol/features/connections/paths/profile.ts': { parseProfile: ofText(parseProfile) },
  'client/features/connections/circuit-requests.ts': { circuitRequest: ofCodec(REQUEST) },
}
