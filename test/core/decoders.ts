// The decoders of this folder's code that read bytes from a peer or the network.
// `npm run test:long -- fuzz` fuzzes them.

import { decompress } from '../../client/core/base/deflate.ts'
import { parseOffer } from '../../client/core/channels/files/offer.ts'
import { mappedAddress } from '../../client/core/webrtc/node-stun.ts'
import { readChallenge } from '../../protocol/core/admission/challenge.ts'
import { decodeCbor, encodeCbor, tryDecodeCbor } from '../../protocol/core/base/formats/cbor.ts'
import { fromBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { parseJsonFields } from '../../protocol/core/base/formats/parsing.ts'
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
import { parseTraceparent } from '../../protocol/core/edge/trace.ts'
import { decodeEvent } from '../../protocol/core/edge/tunnel/events.ts'
import { CREDENTIALS } from '../../protocol/core/identity/credentials.ts'
import { CARD, LINK_FRAME, PACKET } from '../../protocol/core/link/frames.ts'
import { decodeStreams } from '../../protocol/core/streams/frames.ts'
import { splitFrames } from '../../protocol/core/wire/batch.ts'
import { tryDecode as tryDecodeClientFrame } from '../../protocol/core/wire/client-frames.ts'
import { tryDecodeFeatureMessage } from '../../protocol/core/wire/feature-message.ts'
import { decode, encode, tryDecode } from '../../protocol/core/wire/frames.ts'
import { tryDecodeSignal } from '../../protocol/core/wire/signal-frames.ts'
import {
  BROADCAST_BODY,
  POSITION,
  ROOM_CREDENTIALS,
  ROOM_MESSAGE,
  readFrame,
} from '../../protocol/rooms/delivery/frames.ts'
import { readOrigin } from '../../protocol/rooms/origin.ts'
import { offeredJoin, offeredPass } from '../../protocol/rooms/upgrade-headers.ts'
import {
  type Decoders,
  ofCodec,
  ofJson,
  ofText,
  rejectingWith,
  roundTrip,
} from '../support/decoder.ts'

const ORIGIN = { room: 'lobby', session: new Uint8Array(16), stay: 1 }

export const decoders: Decoders = {
  'protocol/core/wire/frames.ts': { frame: roundTrip(decode, encode), tryDecode },
  'protocol/core/wire/client-frames.ts': { tryDecode: tryDecodeClientFrame },
  'protocol/core/wire/signal-frames.ts': { tryDecodeSignal },
  'protocol/core/wire/batch.ts': { splitFrames },
  'protocol/core/wire/feature-message.ts': { tryDecodeFeatureMessage },
  'protocol/core/base/formats/cbor.ts': {
    decodeCbor: roundTrip(decodeCbor, (values) => encodeCbor(values, 'value')),
    tryDecodeCbor,
  },
  'protocol/core/base/formats/encoding.ts': { fromBase64url: ofText(fromBase64url) },
  'protocol/core/base/formats/parsing.ts': { parseJsonFields: ofText(parseJsonFields) },
  'protocol/core/admission/challenge.ts': { readChallenge },
  'protocol/core/edge/bootstrap.ts': {
    parseIceServers: ofJson(parseIceServers),
    parseTurnServers: ofJson(parseTurnServers),
    parsePathInfo: ofJson(parsePathInfo),
    parseAttemptInfo: ofJson(parseAttemptInfo),
  },
  'protocol/core/channels/messages.ts': { decodeMessage, isForAllEndpoints, readSentAtMs },
  'protocol/core/edge/settings/edge-list.ts': { parseEdges: ofJson(parseEdges) },
  'protocol/core/edge/trace.ts': { parseTraceparent: ofText(parseTraceparent) },
  'protocol/core/edge/tunnel/events.ts': { decodeEvent: ofText(decodeEvent) },
  'protocol/core/identity/credentials.ts': { credentials: ofCodec(CREDENTIALS) },
  'protocol/core/link/frames.ts': {
    linkFrame: ofCodec(LINK_FRAME),
    card: ofCodec(CARD),
    packet: ofCodec(PACKET),
  },
  'protocol/rooms/delivery/frames.ts': {
    readFrame: (bytes) => readFrame(ORIGIN, bytes)?.header,
    roomCredentials: ofCodec(ROOM_CREDENTIALS),
    broadcastBody: ofCodec(BROADCAST_BODY),
    roomMessage: ofCodec(ROOM_MESSAGE),
    position: ofCodec(POSITION),
  },
  'protocol/rooms/origin.ts': { readOrigin },
  'protocol/rooms/upgrade-headers.ts': {
    offeredJoin: ofText(offeredJoin),
    offeredPass: ofText(offeredPass),
  },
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
