// Opens the byte streams of channels, and reads the headers of incoming ones. Both `channel.open()`
// and file transfers are built on this. It is loaded when the first stream or file is needed.
//
// A stream begins with a header that names its room and channel: two bytes of length, then CBOR.
// The opener sends nothing else until the peer's client has accepted the stream. Acceptance
// guarantees that the stream will be passed to the application. A file is a stream whose header
// also describes the file (files/offer.ts).

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { concat } from '../../../protocol/core/base/formats/bytes.ts'
import { decodeCbor, encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { SHARES } from '../../../protocol/core/base/traffic.ts'
import type { ByteStream, IncomingFile, StreamOptions, To } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { checkChoice, checkOptions } from '../base/options.ts'
import { abortedError, type PeerStream, type StreamLimits } from '../streams/stream.ts'
import { NO_ROOM } from './messages.ts'
import type { ChannelOwner } from './owner.ts'

/**
 * A header holds the names of a room, a channel and a file, and the file's metadata. A stream with
 * a longer header is refused.
 */
const HEADER_BYTES_MAX = 4_096
/** The header begins with its length, in big-endian order. */
const LENGTH_BYTES = 2

interface StreamWithHeader {
  readonly room: string
  readonly channel: string
  readonly stream: PeerStream
}

/** What the offer of a file turns out to be. */
export type OfferResult =
  | { readonly kind: 'file'; readonly file: IncomingFile }
  /** The stream continues a file. `resume` accepts it, and the application never sees it. */
  | { readonly kind: 'resumption'; readonly resume: () => void }

/** A stream whose header has been read. Whoever receives it must accept or refuse it. */
export type IncomingStream = StreamWithHeader & ({ readonly kind: 'stream' } | OfferResult)

/** The room or client to which the channel belongs. */
export type TransferOwner = Pick<
  ChannelOwner,
  'room' | 'listEveryone' | 'findEndpoint' | 'assertMaySend' | 'client'
>

/** Implements `channel.open()`. Resolves when the peer has accepted the stream. */
export async function openStream(
  owner: TransferOwner,
  channel: string,
  options: StreamOptions & { readonly to?: To } = {},
): Promise<ByteStream> {
  checkOptions('open', options, ['to', 'share', 'timeoutMs', 'signal'])
  checkChoice('open: share', options.share ?? 'bulk', SHARES)

  if (options.to === undefined) {
    throw new TypeError('open: `to` is missing; a stream goes to one peer')
  }

  const endpoint = findPermittedRecipient(owner, options.to)
  const stream = await openWithHeader(owner, endpoint, { channel }, options)
  // The share is the part of the bandwidth that the stream draws on.
  stream.share = options.share ?? 'bulk'
  await stream.untilAccepted()

  return stream
}

export function checkSignal(signal: AbortSignal | undefined): void {
  if (signal?.aborted) {
    throw abortedError(signal)
  }
}

/**
 * The default hint for `peer-unreachable` suggests sending to the offline peer, which is impossible
 * for files and streams.
 */
export function notConnectedError(options: { readonly cause?: unknown } = {}): WaypostError {
  const hint = 'Files and streams need a peer that is online, and in a room with this client.'
  return new WaypostError('peer-unreachable', 'the peer is not connected', { ...options, hint })
}

/** Returns the endpoint to which a transfer goes. Throws if there is none, or we may not send. */
export function findPermittedRecipient(owner: TransferOwner, to: To): Endpoint {
  owner.assertMaySend(to)

  try {
    return owner.findEndpoint(to)
  } catch (cause) {
    // A room's error already explains why the peer cannot be reached. The client's own channels
    // give advice that suits only messages, so we replace their error.
    const hasUnsuitableHint =
      owner.room === NO_ROOM && (cause as WaypostError).code === 'peer-unreachable'
    throw hasUnsuitableHint ? notConnectedError({ cause }) : cause
  }
}

/** Opens a stream and writes its header, which has an `offer` if the stream carries a file. */
export async function openWithHeader(
  owner: TransferOwner,
  endpoint: Endpoint,
  { channel, offer }: { readonly channel: string; readonly offer?: object },
  limits: StreamLimits,
): Promise<PeerStream> {
  // `to` may have named a user. Only now do we know the key that the stream goes to.
  owner.assertMaySend(endpoint)
  checkSignal(limits.signal)

  const header = encodeHeader(owner.room, channel, offer)

  // This may have to load the code for streams. Meanwhile, the peer can leave or lose its access.
  const stream = await owner.client.openStream(endpoint)
  stream.bindToRoom(owner.room, { isFile: offer !== undefined })
  abortIfRecipientChanged(owner, endpoint, stream)
  stream.applyCallLimits(limits)

  const writer = stream.writable.getWriter()
  await writer.write(header)
  writer.releaseLock()

  return stream
}

/** Aborts the stream and throws if the endpoint has left, reconnected or lost its access. */
function abortIfRecipientChanged(
  owner: TransferOwner,
  endpoint: Endpoint,
  stream: PeerStream,
): void {
  try {
    if (findPermittedRecipient(owner, endpoint).connectionId !== endpoint.connectionId) {
      throw notConnectedError()
    }
  } catch (error) {
    stream.abort(error)
    throw error
  }
}

/**
 * Reads the header of a stream. Rejects with a WaypostError if the stream fails first, and with
 * a RangeError or a WireError if the header is invalid.
 */
export async function receiveStream(
  stream: PeerStream,
  readOffer: (offer: unknown) => Promise<OfferResult>,
): Promise<IncomingStream> {
  const [room, channel, offer] = decodeCbor(await readHeader(stream))
  if (typeof room !== 'string' || typeof channel !== 'string') {
    throw new RangeError('the header names no room and channel')
  }

  const isFile = offer !== undefined
  stream.bindToRoom(room, { isFile })

  if (!isFile) {
    return { kind: 'stream', room, channel, stream }
  }

  return { room, channel, stream, ...(await readOffer(offer)) }
}

/** Returns the header with its length in front. Throws if it is too long. */
function encodeHeader(room: string, channel: string, offer: object | undefined): Uint8Array {
  const fields = offer === undefined ? [room, channel] : [room, channel, offer]

  // Errors call the value 'file', because only a file's metadata can fail to encode.
  const bytes = encodeCbor(fields, 'file')
  if (LENGTH_BYTES + bytes.length > HEADER_BYTES_MAX) {
    throw new WaypostError('too-large', "the file's name and metadata are too long", {
      hint: `Together with the names of the room and the channel, they must fit into ${HEADER_BYTES_MAX} bytes.`,
    })
  }

  const length = Uint8Array.of(bytes.length >> 8, bytes.length & 0xff)
  return concat([length, bytes])
}

/** Resolves to the header's CBOR. The stream's `readable` then begins after the header. */
async function readHeader(stream: PeerStream): Promise<Uint8Array> {
  const reader = stream.readable.getReader()
  let bytes: Uint8Array = new Uint8Array()

  while (!isCompleteHeader(bytes)) {
    const chunk = await stream.failIfStalled(reader.read(), 'the peer sent no header', {
      expectsData: true,
    })
    if (chunk.done) {
      throw new RangeError('the stream has no header')
    }

    bytes = concat([bytes, chunk.value])
  }

  stream.renewReadable(reader)
  return bytes.subarray(LENGTH_BYTES)
}

/** Returns false if more bytes are needed. Throws if they cannot be the start of a valid stream. */
function isCompleteHeader(bytes: Uint8Array): boolean {
  const [high, low] = bytes
  if (high === undefined || low === undefined) {
    return false
  }

  const headerEnd = LENGTH_BYTES + (high << 8) + low
  if (headerEnd > HEADER_BYTES_MAX) {
    throw new RangeError('the header is too long')
  }

  if (bytes.length > headerEnd) {
    throw new RangeError('the peer sent data before we accepted its stream')
  }

  return bytes.length === headerEnd
}
