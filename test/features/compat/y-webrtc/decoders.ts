// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { parseYWebrtcFrame } from '../../../../protocol/features/compat/y-webrtc/frames.ts'
import { type Decoders, ofText } from '../../../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/features/compat/y-webrtc/frames.ts': { parseYWebrtcFrame: ofText(parseYWebrtcFrame) },
}
