// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { parseJsonFields } from '../../../../protocol/core/base/formats/parsing.ts'
import { parseTrackerRequest } from '../../../../protocol/features/compat/tracker/requests.ts'
import { type Decoders, ofText } from '../../../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/features/compat/tracker/requests.ts': {
    parseTrackerRequest: ofText((text) => parseTrackerRequest(parseJsonFields(text) ?? {})),
  },
}
