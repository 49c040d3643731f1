// Streams and files of channels. Loaded when the first one is sent or received.
//
// A stream begins with a header that names its room and channel: two bytes of length, then CBOR. The opener sends nothing else until the
// peer's client has accepted the stream. Acceptance guarantees that the stream will be passed to the application. A file is a stream whose
// header also describes the file. The receiver replies with one byte if its application accepts the file, and resets the stream if the
// application declines.

import { concat } from '../../../protocol/core/base/bytes.ts'
import { decodeCbor, encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { ByteStream, CallOptions, FileFailure, IncomingFile, To, Transfer } from '../api.ts'
import { checkOptions } from '../base/options.ts'
import type { Endpoint } from '../base/types.ts'
import type { PeerStream } from '../streams/stream.ts'
import type { ChannelOwner } from './messages.ts'

/** A header holds the names of a room, a channel and a file. A stream with a longer header is refused. */
const HEADER_BYTES_MAX = 4_096
/** Some platforms read a file in one piece, so we write it in smaller parts to be able to report progress. */
const PART_BYTES = 64 * 1_024
/** The reset code with which a receiver declines a file. */
const DECLINED = 1
const ACCEPTED = Uint8Array.of(1)

interface FileHeader {
  readonly name: string
  readonly type: string
  readonly size: number
}

/** A stream whose header has been read. Whoever receives it must call `stream.accept()` or `stream.refuse()`. */
export interface IncomingStream {
  readonly room: string
  readonly channel: string
  /** Undefined for a plain stream. */
  readonly file: IncomingFile | undefined
  readonly stream: PeerStream
}

type Owner = Pick<ChannelOwner, 'room' | 'audience' | 'endpointOf' | 'checkRight' | 'openStream'>

export async function openStream(
  owner: Owner,
  channel: string,
  { to, ...limits }: CallOptions & { readonly to: To },
): Promise<ByteStream> {
  if (to === undefined) throw new TypeError('open: `to` is missing; a stream goes to one peer')
  return begin(owner, endpointOf(owner, to), [owner.room, channel], limits)
}

/**
 * Sends a file to one peer or to everyone. Resolves when every peer that accepted the file has received it. Rejects if any of those
 * transfers fails, or if nobody accepts.
 */
export async function sendFile(
  owner: Owner,
  channel: string,
  file: Blob,
  { to, onProgress, ...limits }: Transfer & { readonly to?: To },
): Promise<void> {
  if (!(file instanceof Blob)) throw new TypeError('sendFile: the file must be a File or a Blob')
  const { name = 'file', type, size } = file as File
  const endpoints = to === undefined ? owner.audience() : [endpointOf(owner, to)]
  /** The progress of each endpoint that has accepted the file. */
  const fractions = new Map<Endpoint, number>()
  const failures = new Map<Endpoint, WaypostError>()
  await Promise.all(
    endpoints.map(async (endpoint) => {
      try {
        const stream = await begin(owner, endpoint, [owner.room, channel, { name, type, size }], limits)
        await awaitAnswer(stream)
        await sendContents(stream, file, (fraction) => {
          fractions.set(endpoint, fraction)
          onProgress?.([...fractions.values()].reduce((sum, each) => sum + each, 0) / fractions.size)
        })
      } catch (error) {
        if (!(error instanceof WaypostError) || error.code === 'aborted' || error.code === 'closed')
          throw error
        failures.set(endpoint, error)
      }
    }),
  )
  const failed = [...failures].filter(([endpoint]) => fractions.has(endpoint))
  const [first] = failed[0] ?? (fractions.size === 0 ? endpoints : [])
  const error = first && failures.get(first)
  if (error === undefined) return
  if (to !== undefined || failed.length === 0) throw error
  const cause: FileFailure[] = failed.map(([{ id }, error]) => ({ peer: id, error }))
  const peers = cause.map(({ peer, error }) => `${peer} (${error.code})`).join(', ')
  throw new WaypostError(error.code, `sendFile: the transfer failed for ${peers}`, {
    cause,
    hint: '`cause` lists these peers with their errors. All others who accepted the file have it.',
  })
}

/** The default hint for `peer-unreachable` suggests sending to the offline peer, which is impossible for files and streams. */
export function notConnectedError(options: { readonly cause?: unknown } = {}): WaypostError {
  const hint = 'Files and streams need a peer that is online, and in a room with this client.'
  return new WaypostError('peer-unreachable', 'the peer is not connected', { ...options, hint })
}

function endpointOf(owner: Owner, to: To): Endpoint {
  try {
    return owner.endpointOf(to)
  } catch (cause) {
    throw (cause as WaypostError).code === 'peer-unreachable' ? notConnectedError({ cause }) : cause
  }
}

/** Resolves when the peer's client has accepted the stream. */
async function begin(
  owner: Owner,
  endpoint: Endpoint,
  header: readonly unknown[],
  limits: CallOptions,
): Promise<PeerStream> {
  owner.checkRight(endpoint)
  if (limits.signal?.aborted)
    throw new WaypostError('aborted', 'the signal was aborted before the stream opened', {
      cause: limits.signal.reason,
    })
  const bytes = encodeCbor(header, 'file')
  const stream = await owner.openStream(endpoint)
  stream.room = owner.room
  stream.hasWriteTimeout = true
  stream.limit(limits)
  const writer = stream.writable.getWriter()
  await writer.write(concat([Uint8Array.of(bytes.length >> 8, bytes.length & 255), bytes]))
  writer.releaseLock()
  await stream.untilAccepted()
  return stream
}

/** Resolves when the peer's application has accepted the file. */
async function awaitAnswer(stream: PeerStream): Promise<void> {
  try {
    const answer = stream.readable.getReader().read()
    await stream.watch(answer, 'sendFile: the peer did not answer the offer')
  } catch (error) {
    const { code, cause } = error as WaypostError
    if (code !== 'reset' || cause !== DECLINED) throw error
    throw new WaypostError('declined', 'sendFile: the peer declined the file')
  }
}

async function sendContents(
  stream: PeerStream,
  file: Blob,
  onProgress: (fraction: number) => void,
): Promise<void> {
  const writer = stream.writable.getWriter()
  const reader = file.stream().getReader()
  const read = () =>
    reader.read().catch((cause: unknown) => {
      const hint = 'It may have been changed or deleted. `cause` has the details.'
      throw new WaypostError('storage-failed', 'sendFile: the file could not be read', { cause, hint })
    })
  try {
    onProgress(0)
    let sent = 0
    for (let chunk = await read(); !chunk.done; chunk = await read()) {
      for (let at = 0; at < chunk.value.length; at += PART_BYTES) {
        const part = chunk.value.subarray(at, at + PART_BYTES)
        await writer.write(part)
        sent += part.length
        if (sent < file.size) onProgress(sent / file.size)
      }
    }
    // If the stream has already failed, `close()` rejects with a TypeError, whereas `closed` rejects with the real cause.
    await Promise.all([writer.closed, writer.close()])
  } catch (error) {
    stream.reset() // If the failure was on our side, the peer would otherwise keep waiting for the rest of the file.
    throw error
  }
  onProgress(1)
}

/** Reads the header of a stream. Rejects with a WaypostError if the stream fails first, and with another error if the header is invalid. */
export async function receiveStream(stream: PeerStream): Promise<IncomingStream> {
  const reader = stream.readable.getReader()
  let bytes = new Uint8Array()
  let end = HEADER_BYTES_MAX
  while (bytes.length < end) {
    const chunk = await stream.watch(reader.read(), 'the peer sent no header', true)
    if (chunk.done) throw new RangeError('the stream has no header')
    bytes = concat([bytes, chunk.value])
    if (bytes.length >= 2) end = 2 + ((bytes[0] as number) << 8) + (bytes[1] as number)
    if (end > HEADER_BYTES_MAX || bytes.length > end) throw new RangeError('the header is too long')
  }
  stream.readable = continued(reader)
  const [room, channel, file] = decodeCbor(bytes.subarray(2))
  if (typeof room !== 'string' || typeof channel !== 'string')
    throw new RangeError('the header names no room and channel')
  stream.room = room
  stream.hasWriteTimeout = file === undefined
  return { room, channel, stream, file: file === undefined ? undefined : incomingFile(stream, file) }
}

/** Returns a new stream of the bytes after the header, because `new Response()` refuses a stream that has been read from. */
function continued(reader: ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>): ByteStream['readable'] {
  return new ReadableStream(
    {
      pull: async (controller) => {
        const chunk = await reader.read()
        if (chunk.done) controller.close()
        else controller.enqueue(chunk.value)
      },
      cancel: (reason) => reader.cancel(reason),
    },
    { highWaterMark: 0 },
  )
}

function incomingFile(stream: PeerStream, header: unknown): IncomingFile {
  const { name, type, size } = (header ?? {}) as Partial<FileHeader>
  if (
    typeof name !== 'string' ||
    typeof type !== 'string' ||
    !Number.isSafeInteger(size) ||
    (size as number) < 0
  )
    throw new RangeError('the header does not describe a file')
  const file = { name: name.replace(/^.*[\\/]/s, ''), type, size: size as number }
  return {
    ...file,
    stream: (options = {}) => receiveContents(stream, file.size, options),
    accept: async (options = {}) => {
      // When Chromium reads a failing stream into a Blob, it reports only "TypeError: Failed to fetch", so we record the real error.
      let failure: unknown
      const contents = receiveContents(stream, file.size, options, (error) => {
        failure = error
      })
      try {
        return new File([await new Response(contents).blob()], file.name, { type })
      } catch (cause) {
        stream.reset()
        throw failure ?? new WaypostError('storage-failed', 'accept: the file could not be stored', { cause })
      }
    },
    decline: () => stream.reset(DECLINED),
  }
}

/** Accepts the offer. The returned stream reports progress, and fails if there are more or fewer bytes than announced. */
function receiveContents(
  stream: PeerStream,
  size: number,
  options: Transfer,
  onFailure?: (error: unknown) => void,
): ByteStream['readable'] {
  checkOptions('file', options, ['timeoutMs', 'signal', 'onProgress'])
  const [reader, writer] = [stream.readable.getReader(), stream.writable.getWriter()]
  stream.limit(options)
  // If the answer cannot be sent, the readable fails too, and its error reports the cause.
  Promise.all([writer.write(ACCEPTED), writer.close()]).catch(() => {})
  let received = 0
  return new ReadableStream({
    pull: async (controller) => {
      try {
        const { done, value } = await stream.watch(reader.read(), 'the peer sent no more of the file', true)
        received += value?.length ?? 0
        if (done ? received < size : received > size)
          throw new WaypostError('unverified', `the file does not have ${size} bytes, as announced`)
        if (!done || size === 0) options.onProgress?.(done ? 1 : received / size)
        if (done) controller.close()
        else controller.enqueue(value)
      } catch (error) {
        stream.reset()
        onFailure?.(error)
        throw error
      }
    },
    cancel: () => stream.reset(),
  })
}
