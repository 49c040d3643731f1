// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { type Memberships, readTrackerRequest } from '../../../protocol/compat/tracker/requests.ts'
import { parseJsonFields } from '../../../protocol/core/base/json.ts'
import { type Decoders, ofText, unlessEmpty } from '../../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/compat/tracker/requests.ts': {
    readTrackerRequest: ofText((text) => {
      // Each line is one request on the same socket.
      const joined: Memberships = new Map()
      const requests = text.split('\n').map((line) => parseJsonFields(line) ?? {})
      return unlessEmpty(
        requests.flatMap((fields) => readTrackerRequest(fields, joined, 0, () => 0.5) ?? []),
      )
    }),
  },
}
