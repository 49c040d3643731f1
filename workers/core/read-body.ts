// Reads a request's body into memory, within limits on its size and on how long it takes to arrive.
// validation.ts calls this for every route that declares a body.

import { type ByteStream, readStream } from '../../protocol/core/base/read-stream.ts'
import { KIB } from '../../protocol/core/base/units.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { REQUEST_BYTES_MAX } from '../../protocol/core/edge/rate-limit/limits.ts'
import type { EdgeContext } from './feature.ts'
import { awaitBody } from './middleware/await-body.ts'
import { refuse } from './refusal.ts'

/**
 * The size of the buffer for each read. It is allocated before the data arrives, so a request can
 * make us hold this much without sending any of its body.
 */
const CHUNK_BYTES = 32 * KIB

/** This file is also compiled with the standard types, which lack workerd's extension. */
type WorkerdReader = ReadableStreamBYOBReader & {
  readAtLeast(bytes: number, into: Uint8Array): Promise<{ readonly value?: Uint8Array | undefined }>
}

type Upload =
  | { readonly kind: 'complete'; readonly bytes: Uint8Array }
  | { readonly kind: 'too-large' }
  | { readonly kind: 'broken'; readonly cause: string }

/** Returns the whole body, or a refusal if it is too large, too slow or incomplete. */
export async function readBody(
  c: EdgeContext,
  bytesMax = REQUEST_BYTES_MAX,
): Promise<Uint8Array | Response> {
  const expectedBytes = Number(c.req.header('Content-Length') ?? bytesMax)
  const upload = await awaitBody(c, receiveBody(c.req.raw, bytesMax), expectedBytes)
  if (upload instanceof Response) {
    return upload
  }

  switch (upload.kind) {
    case 'complete':
      return upload.bytes
    case 'too-large':
      return refuse(c, 413, 'too-large', `the body must have at most ${bytesMax} bytes`)
    case 'broken':
      return refuse(c, 400, 'malformed', `the body did not arrive completely (${upload.cause})`)
  }
}

/** Never rejects, because an upload that breaks off is the client's fault and not the edge's. */
function receiveBody(request: Request, bytesMax: number): Promise<Upload> {
  const onRead = (bytes: Uint8Array | undefined): Upload =>
    bytes === undefined ? { kind: 'too-large' } : { kind: 'complete', bytes }
  const onError = (error: unknown): Upload => ({ kind: 'broken', cause: String(error) })

  return readStream(openBody(request), bytesMax).then(onRead, onError)
}

/**
 * Returns the request's body. A long one is read in large chunks, because workerd's default reader
 * makes a costly read for every few KiB.
 */
function openBody({ body, headers }: Request): ByteStream | null {
  const isLong = Number(headers.get('Content-Length')) > CHUNK_BYTES
  if (!isLong || !body) {
    return body
  }

  // A stream that an application's own Worker has created may not support this kind of reader.
  const reader = unlessThrown(() => body.getReader({ mode: 'byob' }) as WorkerdReader | undefined)
  return reader === undefined ? body : toLargeChunkStream(reader)
}

/** Wraps workerd's reader in the interface that `readStream` expects. */
function toLargeChunkStream(reader: WorkerdReader): ByteStream {
  const read = async () => {
    const { value } = await reader.readAtLeast(CHUNK_BYTES, new Uint8Array(CHUNK_BYTES))
    return value?.length ? { value } : {} // A result without a value ends the stream.
  }

  return { getReader: () => ({ read, cancel: () => reader.cancel() }) }
}
