// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { tryDecodeReport } from '../../protocol/monitoring/client-report.ts'
import type { Decoders } from '../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/monitoring/client-report.ts': { tryDecodeReport },
}
