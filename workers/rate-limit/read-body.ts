// Reads a request's body into memory, within limits on its size and on how long it takes to arrive.
// Slow senders must not fill up the isolate's limit on requests in flight (load-shedding.ts), so
// they have limits of their own.

import { unlessThrown } from '../../protocol/core/base/formats/parsing.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { type ByteStream, readStream } from '../../protocol/core/base/read-stream.ts'
import { KIB } from '../../protocol/core/base/units.ts'
import { REQUEST_BYTES_MAX } from '../../protocol/core/edge/rate-limit/limits.ts'
import {
  bodyDeadlineMs,
  PROMPT_BODY_MS,
  SlowBodies,
} from '../../protocol/core/edge/rate-limit/load-shedder.ts'
import { addressToLimit, splitSubnet } from '../core/client-address.ts'
import type { EdgeContext } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import { addInFlight, removeInFlight, shedder } from './load-shedding.ts'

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

// ---- slow bodies --------------------------------------------------------------------------------

const SLOW_RETRY_MS = 5_000

/** Shared by all requests of this isolate. */
const slowBodies = new SlowBodies()

/**
 * Waits for a body of up to `bytes` bytes, or returns a refusal. The sender decides how long that
 * takes, so the request gives up its place among those in flight until the body has arrived.
 */
async function awaitBody<Body>(
  c: EdgeContext,
  pendingBody: Promise<Body>,
  bytes: number,
): Promise<Body | Response> {
  // The application's own server is never counted as in flight, and is exempt here too.
  const wasInFlight = removeInFlight(c)
  if (!wasInFlight) {
    return pendingBody
  }

  // Most bodies arrive at once. Only the others count against the limits on slow uploads.
  const isPrompt = await arrivesWithin(pendingBody, PROMPT_BODY_MS)
  const body = isPrompt ? await pendingBody : await awaitSlowBody(c, pendingBody, bytes)
  if (body instanceof Response) {
    return body
  }

  const refusal = addInFlight(c)
  return refusal ?? body
}

function arrivesWithin(pendingBody: Promise<unknown>, timeoutMs: number): Promise<boolean> {
  const arrival = pendingBody.then(() => true)
  return withDeadline(arrival, timeoutMs, () => false)
}

/** Limits the number of slow uploads, and gives each a deadline that depends on its size. */
async function awaitSlowBody<Body>(
  c: EdgeContext,
  pendingBody: Promise<Body>,
  bytes: number,
): Promise<Body | Response> {
  const address = addressToLimit(c.req.raw, c.env)
  if (address === undefined) {
    return pendingBody
  }

  const nowMs = Date.now()
  const deadlineMs = bodyDeadlineMs(bytes)
  const slowBody = { address: splitSubnet(address).range, untilMs: nowMs + deadlineMs }
  if (!slowBodies.add(slowBody, nowMs)) {
    shedder.noteShed('slow-bodies', nowMs)
    return refuse(c, 429, 'rate-limited', 'too many slow uploads are in progress', {
      retryAfterMs: SLOW_RETRY_MS,
    })
  }

  try {
    return await withDeadline(pendingBody, deadlineMs, () =>
      refuse(c, 408, 'timeout', `the request's body did not arrive within ${deadlineMs} ms`),
    )
  } finally {
    slowBodies.remove(slowBody)
  }
}
