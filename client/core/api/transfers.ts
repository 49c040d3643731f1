// Streams and files of channels. Loaded when the first one is sent or received.

import { concat } from '../../../protocol/core/crypto/suite.ts'
import { WaypostError } from '../../../protocol/core/errors.ts'
import { lateError } from '../../../protocol/core/late-errors.ts'
import { decodeCbor, encodeCbor } from '../../../protocol/core/wire/cbor.ts'
import type { Tab } from '../types.ts'
import type { ChannelOwner } from './channel-owner.ts'
import type { ByteStream, IncomingFile, Limits, To, Transfer } from './types.ts'

/** A header has the names of a room, a channel and a file. Above this, the stream is refused. */
const HEADER_BYTES_MAX = 4_096
/** Some platforms read a file in one piece. Smaller parts show the progress. */
const PART_BYTES = 64 * 1_024
/** The code of a reset that declines a file. */
const DECLINED = 1
const ACCEPTED = Uint8Array.of(1)

interface FileHeader {
  readonly name: string
  readonly type: string
  readonly size: number
}

/** The header of a stream: its length in two bytes, then these values. */
export interface IncomingStream {
  readonly room: string
  readonly channel: string
  /** Undefined for a plain stream. */
  readonly file: IncomingFile | undefined
  readonly stream: ByteStream
}

export async function openStream(
  owner: ChannelOwner,
  channel: string,
  { to, ...limits }: Limits & { readonly to: To },
): Promise<ByteStream> {
  if (to === undefined) throw new TypeError('open: `to` is missing; a stream goes to one peer')
  return begin(owner, owner.tabOf(to), [owner.room, channel], limits)
}

/** Sends to one peer, or to everyone. Resolves when all who accept the file have it. Rejects if no peer accepts it. */
export async function sendFile(
  owner: ChannelOwner,
  channel: string,
  file: Blob,
  { to, onProgress, ...limits }: Transfer & { readonly to?: To },
): Promise<void> {
  if (!(file instanceof Blob)) throw new TypeError('sendFile: the file must be a File or a Blob')
  const tabs = to === undefined ? owner.everyone : [owner.tabOf(to)]
  const fractions = new Map<Tab, number>()
  const sent = await Promise.allSettled(
    tabs.map(async (tab) => {
      const { name = 'file', type, size } = file as File
      const stream = await begin(owner, tab, [owner.room, channel, { name, type, size }], limits)
      await sendTo(stream, file, (fraction) => {
        fractions.set(tab, fraction)
        onProgress?.([...fractions.values()].reduce((sum, each) => sum + each, 0) / fractions.size)
      })
    }),
  )
  const failed = sent.find((result) => result.status === 'rejected')
  if (failed !== undefined && sent.every(({ status }) => status === 'rejected')) throw failed.reason
}

async function begin(
  owner: ChannelOwner,
  tab: Tab,
  header: readonly unknown[],
  { timeoutMs, signal }: Limits,
): Promise<ByteStream> {
  owner.checkRight(tab)
  if (signal?.aborted)
    throw new WaypostError('aborted', 'the signal was aborted before the stream opened', {
      cause: signal.reason,
    })
  const signals = [signal, timeoutMs === undefined ? undefined : AbortSignal.timeout(timeoutMs)]
  const set = signals.filter((each) => each !== undefined)
  const stream = await owner.openStream(tab, set.length === 0 ? undefined : AbortSignal.any(set))
  const bytes = encodeCbor(header, 'file')
  const writer = stream.writable.getWriter()
  await writer.write(concat([Uint8Array.of(bytes.length >> 8, bytes.length & 255), bytes]))
  writer.releaseLock()
  return stream
}

async function sendTo(stream: ByteStream, file: Blob, onProgress: (fraction: number) => void): Promise<void> {
  const answer = stream.readable.getReader()
  try {
    await answer.read()
  } catch (error) {
    const { code, cause } = error as WaypostError
    if (code !== 'reset' || cause !== DECLINED) throw error
    throw lateError('declined', 'sendFile: the peer declined the file')
  }
  const writer = stream.writable.getWriter()
  const reader = file.stream().getReader()
  onProgress(0)
  let sent = 0
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    for (let at = 0; at < chunk.value.length; at += PART_BYTES) {
      const part = chunk.value.subarray(at, at + PART_BYTES)
      await writer.write(part)
      sent += part.length
      if (sent < file.size) onProgress(sent / file.size)
    }
  }
  await writer.close()
  onProgress(1)
}

/** Reads what a stream is for. Rejects if it does not say so. */
export async function receiveStream(stream: ByteStream): Promise<IncomingStream> {
  const reader = stream.readable.getReader()
  let bytes = new Uint8Array()
  const isComplete = () => bytes.length >= 2 && bytes.length >= headerEnd(bytes)
  while (!isComplete()) {
    const chunk = await reader.read()
    if (chunk.done || bytes.length > HEADER_BYTES_MAX) throw new RangeError('the stream has no header')
    bytes = concat([bytes, chunk.value])
  }
  const end = headerEnd(bytes)
  const [room, channel, file] = decodeCbor(bytes.subarray(2, end))
  if (typeof room !== 'string' || typeof channel !== 'string')
    throw new RangeError('the stream has no header')
  const readable = continued(reader, bytes.slice(end))
  const rest: ByteStream = { readable, writable: stream.writable, reset: (code) => stream.reset(code) }
  return { room, channel, stream: rest, file: file === undefined ? undefined : incomingFile(rest, file) }
}

function headerEnd([high, low]: Uint8Array): number {
  return 2 + ((high as number) << 8) + (low as number)
}

/** A stream of what was read too far, and the rest. */
function continued(
  reader: ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>,
  first: Uint8Array<ArrayBuffer>,
): ByteStream['readable'] {
  return new ReadableStream(
    {
      start: (controller) => {
        if (first.length > 0) controller.enqueue(first)
      },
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

function incomingFile(stream: ByteStream, header: unknown): IncomingFile {
  const { name, type, size } = (header ?? {}) as Partial<FileHeader>
  if (
    typeof name !== 'string' ||
    typeof type !== 'string' ||
    !Number.isSafeInteger(size) ||
    (size as number) < 0
  )
    throw new RangeError('the stream has no header')
  const file = { name: name.replace(/^.*[\\/]/s, ''), type, size: size as number }
  const read = (options: Transfer = {}) => {
    const writer = stream.writable.getWriter()
    writer.write(ACCEPTED).catch(() => {}) // The readable fails too, and says why.
    writer.close().catch(() => {})
    return stream.readable.pipeThrough(measured(file.size, options.onProgress), {
      ...(options.signal === undefined ? {} : { signal: options.signal }),
    })
  }
  return {
    ...file,
    stream: read,
    accept: async (options) => new File([await new Response(read(options)).blob()], file.name, { type }),
    decline: () => stream.reset(DECLINED),
  }
}

/** Reports progress, and fails if there are more or fewer bytes than announced. */
function measured(
  size: number,
  onProgress: Transfer['onProgress'],
): TransformStream<Uint8Array<ArrayBuffer>, Uint8Array<ArrayBuffer>> {
  let received = 0
  const wrongSize = () => lateError('unverified', `the file does not have ${size} bytes, as announced`)
  return new TransformStream({
    transform: (chunk, controller) => {
      received += chunk.length
      if (received > size) throw wrongSize()
      onProgress?.(received / size)
      controller.enqueue(chunk)
    },
    flush: () => {
      if (received < size) throw wrongSize()
      if (size === 0) onProgress?.(1)
    },
  })
}
