// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { PUBLISHED_KEYS } from '../../../protocol/features/users/published-keys.ts'
import { type Decoders, ofCodec } from '../../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/features/users/published-keys.ts': { publishedKeys: ofCodec(PUBLISHED_KEYS) },
}
