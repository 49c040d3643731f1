// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { parseReference } from '../../../protocol/features/attachments/reference.ts'
import { type Decoders, ofJson } from '../../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/features/attachments/reference.ts': { parseReference: ofJson(parseReference) },
}
