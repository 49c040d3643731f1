// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { readNode } from '../../client/dht/content/unixfs.ts'
import { HELLO, MEMBER_METADATA } from '../../client/dht/mesh/node-id.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { createAnswerReader, createWantReader } from '../../protocol/dht/block-exchange/frames.ts'
import { tryDecodeMesh } from '../../protocol/dht/mesh/messages.ts'
import { tryDecodeAnnouncement } from '../../protocol/dht/records/announcement.ts'
import {
  readProvidedKey,
  readProviderList,
  readProviderListHead,
} from '../../protocol/dht/records/provider-list.ts'
import { readIpns, readRecord, readValue } from '../../protocol/dht/records/record.ts'
import { readSignedRecord } from '../../protocol/dht/records/signed-record.ts'
import { chunksOf, type Decoders, ofCodec, rejectingWith, unlessEmpty } from '../support/decoder.ts'

function framesIn(bytes: Uint8Array, read: (chunk: Uint8Array) => readonly unknown[] | string) {
  const frames: unknown[] = []
  for (const chunk of chunksOf(bytes)) {
    const more = read(chunk)
    if (typeof more === 'string') {
      return undefined
    }

    frames.push(...more)
  }

  return unlessEmpty(frames)
}

export const decoders: Decoders = {
  'protocol/dht/block-exchange/frames.ts': {
    wants: (bytes) => framesIn(bytes, createWantReader()),
    answers: (bytes) => framesIn(bytes, createAnswerReader()),
  },
  'protocol/dht/mesh/messages.ts': { tryDecodeMesh },
  'protocol/dht/records/announcement.ts': { tryDecodeAnnouncement },
  'protocol/dht/records/provider-list.ts': {
    readProviderListHead,
    readProviderList,
    readProvidedKey,
  },
  'protocol/dht/records/record.ts': { readValue, readIpns, readRecord },
  'protocol/dht/records/signed-record.ts': { readSignedRecord },
  'client/dht/mesh/node-id.ts': { hello: ofCodec(HELLO), presence: ofCodec(MEMBER_METADATA) },
  'client/dht/content/unixfs.ts': {
    readNode: rejectingWith((error) => error instanceof WaypostError, readNode),
  },
}
