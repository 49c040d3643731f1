// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { tryDecodeReport } from '../../protocol/monitoring/client-report.ts'
import { tryDecodeCondition } from '../../protocol/monitoring/condition.ts'
import { tryDecodeTelemetry } from '../../protocol/monitoring/telemetry.ts'
import type { Decoders } from '../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/monitoring/client-report.ts': { tryDecodeReport },
  'protocol/monitoring/condition.ts': { tryDecodeCondition },
  'protocol/monitoring/telemetry.ts': { tryDecodeTelemetry },
}
