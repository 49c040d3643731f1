// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { decompress } from '../../client/core/base/deflate.ts'
import { parseOffer } from '../../client/core/channels/files/offer.ts'
import { mappedAddress } from '../../client/core/webrtc/node-stun.ts'
import { readChallenge } from '../../protocol/core/admission/challenge.ts'
import { decodeCbor, encodeCbor, tryDecodeCbor } from '../../protocol/core/base/cbor.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { parseJsonFields } from '../../protocol/core/base/json.ts'
import {
  decodeMessage,
  isForAllEndpoints,
  readSentAtMs,
} from '../../protocol/core/channels/messages.ts'
import {
  parseAttemptInfo,
  parseIceServers,
  parsePathInfo,
  parseTurnServers,
} from '../../protocol/core/edge/bootstrap.ts'
import { parseEdges } from '../../protocol/core/edge/settings/edge-list.ts'
import { parseTraceparent } from '../../protocol/core/edge/trace/trace-context.ts'
import { decodeEvent } from '../../protocol/core/edge/tunnel/events.ts'
import { unpackDatagram } from '../../protocol/core/link/datagrams.ts'
import { decodeLogged } from '../../protocol/core/room/delivery/logged-message.ts'
import { readPosition } from '../../protocol/core/room/delivery/messages.ts'
import { readFrame, unpad } from '../../protocol/core/room/key/frames.ts'
import { KEY_MESSAGE } from '../../protocol/core/room/key/messages.ts'
import { readOrigin } from '../../protocol/core/room/origin.ts'
import { offeredJoin, offeredPass } from '../../protocol/core/room/upgrade-headers.ts'
import {
  readAuth,
  readHandshakeType,
  readM1,
  readM2,
  readM3,
} from '../../protocol/core/session/handshake/layout.ts'
import { readPathMessage } from '../../protocol/core/session/handshake/path-joiner.ts'
import { parseFingerprint } from '../../protocol/core/session/key-exchange/dtls-fingerprint.ts'
import { readHeader } from '../../protocol/core/session/records/layout.ts'
import { decodeStreams } from '../../protocol/core/streams/frames.ts'
import { splitFrames } from '../../protocol/core/wire/batch.ts'
import { tryDecode as tryDecodeClientFrame } from '../../protocol/core/wire/client-frames.ts'
import { tryDecodeFeatureMessage } from '../../protocol/core/wire/feature-message.ts'
import { decode, encode, tryDecode } from '../../protocol/core/wire/frames.ts'
import { tryDecodeSignal } from '../../protocol/core/wire/signal-frames.ts'
import { type Decoders, ofJson, ofText, rejectingWith, roundTrip } from '../support/decoder.ts'

export const decoders: Decoders = {
  'protocol/core/wire/frames.ts': { frame: roundTrip(decode, encode), tryDecode },
  'protocol/core/wire/client-frames.ts': { tryDecode: tryDecodeClientFrame },
  'protocol/core/wire/signal-frames.ts': { tryDecodeSignal },
  'protocol/core/wire/batch.ts': { splitFrames },
  'protocol/core/wire/feature-message.ts': { tryDecodeFeatureMessage },
  'protocol/core/base/cbor.ts': {
    decodeCbor: roundTrip(decodeCbor, (values) => encodeCbor(values, 'value')),
    tryDecodeCbor,
  },
  'protocol/core/base/encoding.ts': { fromBase64url: ofText(fromBase64url) },
  'protocol/core/base/json.ts': { parseJsonFields: ofText(parseJsonFields) },
  'protocol/core/admission/challenge.ts': { readChallenge },
  'protocol/core/edge/bootstrap.ts': {
    parseIceServers: ofJson(parseIceServers),
    parseTurnServers: ofJson(parseTurnServers),
    parsePathInfo: ofJson(parsePathInfo),
    parseAttemptInfo: ofJson(parseAttemptInfo),
  },
  'protocol/core/channels/messages.ts': { decodeMessage, isForAllEndpoints, readSentAtMs },
  'protocol/core/edge/settings/edge-list.ts': { parseEdges: ofJson(parseEdges) },
  'protocol/core/edge/trace/trace-context.ts': { parseTraceparent: ofText(parseTraceparent) },
  'protocol/core/edge/tunnel/events.ts': { decodeEvent: ofText(decodeEvent) },
  'protocol/core/room/key/frames.ts': { readFrame, unpad },
  'protocol/core/room/key/messages.ts': { keyMessage: (bytes) => t.tryDecode(KEY_MESSAGE, bytes) },
  'protocol/core/link/datagrams.ts': {
    datagram: (bytes) => unpackDatagram(bytes, undefined).data,
  },
  'protocol/core/room/delivery/logged-message.ts': { decodeLogged },
  'protocol/core/room/delivery/messages.ts': {
    position: (bytes) => readPosition(decodeCbor(bytes)[0]),
  },
  'protocol/core/room/origin.ts': { readOrigin },
  'protocol/core/room/upgrade-headers.ts': {
    offeredJoin: ofText(offeredJoin),
    offeredPass: ofText(offeredPass),
  },
  'protocol/core/session/handshake/layout.ts': {
    readHandshakeType,
    readM1,
    readM2,
    readM3,
    readAuth,
  },
  'protocol/core/session/handshake/path-joiner.ts': {
    readPathMessage: (bytes) => readPathMessage('join', bytes) ?? readPathMessage('accept', bytes),
  },
  'protocol/core/session/key-exchange/dtls-fingerprint.ts': {
    fingerprintOf: ofText(parseFingerprint),
  },
  'protocol/core/session/records/layout.ts': { readHeader },
  'protocol/core/streams/frames.ts': { decodeStreams },
  'client/core/base/deflate.ts': {
    decompress: rejectingWith(
      (error) => 'code' in error || error.message.includes('size limit'),
      (bytes) => decompress(bytes, 65_536),
    ),
  },
  'client/core/channels/files/offer.ts': {
    parseOffer: rejectingWith(
      (error) => error.message.includes('does not describe a file'),
      (bytes) => parseOffer(decodeCbor(bytes)[0]),
    ),
  },
  'client/core/webrtc/node-stun.ts': { mappedAddress },
}
