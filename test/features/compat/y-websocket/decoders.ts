// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { parseYjsFrame } from '../../../../protocol/features/compat/y-websocket/frames.ts'
import type { Decoders } from '../../../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/features/compat/y-websocket/frames.ts': { parseYjsFrame },
}
