// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { readFrames } from '../../../client/features/compute/stream-frames.ts'
import { decodeValues } from '../../../protocol/features/compute/averaging/compression.ts'
import { chunksOf, type Decoders, unlessEmpty } from '../../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/features/compute/averaging/compression.ts': {
    plainValues: (bytes) => decodeValues(bytes, 8, 'none'),
    int8Values: (bytes) => decodeValues(bytes, 8, 'int8'),
    topValues: (bytes) => decodeValues(bytes, 300, 'top'),
  },
  'client/features/compute/stream-frames.ts': {
    readFrames: async (bytes) => {
      const stream = new ReadableStream<Uint8Array>({
        start(controller) {
          for (const chunk of chunksOf(bytes)) {
            controller.enqueue(chunk)
          }

          controller.close()
        },
      })

      const frames: unknown[] = []
      for await (const frame of readFrames(stream)) {
        frames.push(frame)
      }

      return unlessEmpty(frames)
    },
  },
}
