// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import {
  parseAbilities,
  parseAddress,
  parseTcpDescription,
} from '../../../protocol/features/node/addresses.ts'
import { FrameReader } from '../../../protocol/features/node/frames.ts'
import { NAT_PMP, PCP } from '../../../protocol/features/node/port-mapping.ts'
import { chunksOf, type Decoders, ofText, unlessEmpty } from '../../support/decoder.ts'

const REQUEST = {
  host: '192.168.1.2',
  port: 1,
  publicPort: 1,
  seconds: 60,
  nonce: new Uint8Array(12),
}

export const decoders: Decoders = {
  'protocol/features/node/addresses.ts': {
    parseAddress: ofText(parseAddress),
    parseAbilities: ofText(parseAbilities),
    parseTcpDescription: ofText(parseTcpDescription),
  },
  'protocol/features/node/frames.ts': {
    tcpFrames: (bytes) => {
      const reader = new FrameReader(100_000)
      return unlessEmpty(chunksOf(bytes).flatMap((chunk) => [...reader.read(chunk)]))
    },
  },
  'protocol/features/node/port-mapping.ts': {
    pcp: (bytes) => PCP.decode(bytes, REQUEST),
    natPmp: (bytes) => NAT_PMP.decode(bytes, REQUEST),
  },
}
