// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { extensible } from '../../../protocol/core/base/formats/codec.ts'
import { FORWARD, PAYLOAD } from '../../../protocol/experimental/private/crypto/boxes.ts'
import { BODY } from '../../../protocol/experimental/private/crypto/envelope.ts'
import { RECORD } from '../../../protocol/experimental/private/crypto/hop-record.ts'
import { type Decoders, ofCodec } from '../../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/experimental/private/crypto/boxes.ts': {
    payload: ofCodec(extensible(PAYLOAD)),
    forward: ofCodec(FORWARD),
  },
  'protocol/experimental/private/crypto/envelope.ts': { body: ofCodec(extensible(BODY)) },
  'protocol/experimental/private/crypto/hop-record.ts': { hopRecord: ofCodec(RECORD) },
}
