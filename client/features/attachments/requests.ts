// Sends the HTTP requests for attachments to the edge, retries them during an outage, and limits
// how long a call may take. Each request carries one chunk, so an interrupted transfer resumes at
// the chunk that failed.

import { DOCUMENT_SCOPE } from '../../../protocol/core/access/access.ts'
import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { hasErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { parseJsonFields } from '../../../protocol/core/base/formats/parsing.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { type ByteStream, readStream } from '../../../protocol/core/base/read-stream.ts'
import { KIB, NO_BYTES } from '../../../protocol/core/base/units.ts'
import { parseEdgeError, responseError } from '../../../protocol/core/edge/error-response.ts'
import { refusalError } from '../../../protocol/core/edge/refusal-error.ts'
import { CHUNK_BYTES, CHUNK_OVERHEAD_BYTES } from '../../../protocol/features/attachments/limits.ts'
import type { AttachmentAddress } from '../../../protocol/features/attachments/reference.ts'
import { ACCESS_KEY_HEADER } from '../../../protocol/features/attachments/service.ts'
import {
  type EdgeAccess,
  type FeatureHost,
  getEdges,
  nowMs,
  oncePer,
  setProgressDeadline,
  within,
} from '../../host/index.ts'
import type { AttachmentCallOptions } from './api.ts'
import { ChunkWindow } from './chunk-window.ts'

const RETRY_BASE_MS = 250
const RETRY_MAX_MS = 10_000
/**
 * An edge that answers with an error this many times to one request, which takes about half a
 * minute, is broken rather than out of reach. The call then rejects with that error.
 */
const ERROR_ANSWERS_MAX = 8
/**
 * Chunks up to this size, such as thumbnails, skip the windows below. Their transfer time is
 * mostly latency, so they take little bandwidth from the others.
 */
const SMALL_CHUNK_BYTES = CHUNK_BYTES / 8
/** A request is repeated if nothing arrives for this long, beyond the time to send its body. */
const SILENCE_MAX_MS = 20_000
/**
 * `fetch` does not report the progress of an upload, so we allow a chunk the time that it takes at
 * this rate. That is just below the five minutes after which `fetch` itself may give up.
 */
const BYTES_PER_SECOND_MIN = 2 * KIB

const slowestTransferMs = (bytes: number) => (1_000 * bytes) / BYTES_PER_SECOND_MIN

/**
 * What all requests of one client share. Without the windows, the requests for a whole gallery
 * would share a slow link until all of them time out.
 */
const getTraffic = oncePer((_: FeatureHost) => ({
  uploads: new ChunkWindow(),
  downloads: new ChunkWindow(),
  lastSuccessAtMs: -Infinity,
  /** The size of the chunks that are being sent, or have begun to arrive. */
  bytesInTransit: 0,
}))

export function getWindow(host: FeatureHost, method: AttachmentRequest['method']): ChunkWindow {
  const { uploads, downloads } = getTraffic(host)
  return method === 'PUT' ? uploads : downloads
}

interface CallLimits extends AttachmentCallOptions {
  /** True if the caller would rather queue its file than wait for a chunk on a slow link. */
  readonly canQueue?: boolean
}

/**
 * Runs `work` until the caller's timeout or signal ends it. Without a `timeoutMs`, it fails only
 * once no request of this client has made progress for a while. So a transfer does not time out
 * merely because it is queued behind others.
 */
export function withinLimits<Result>(
  host: FeatureHost,
  callName: string,
  { timeoutMs, signal, canQueue }: CallLimits,
  work: (signal: AbortSignal) => Promise<Result>,
): Promise<Result> {
  const timeoutError = () => {
    const cause = getAttachmentEdge(host).problem
    const reason = cause === undefined ? '' : `: ${cause.message}`
    const problem =
      timeoutMs === undefined ? 'has stopped making progress' : `did not finish in ${timeoutMs} ms`

    return new WaypostError('timeout', `${callName} ${problem}${reason}`, { cause })
  }

  // Chunks in transit count as progress too, for as long as a slow link may need for them. That
  // time is bounded, so that endless repetitions do not keep a call alive.
  const startedAtMs = nowMs()
  const progressAtMs = () => {
    const { lastSuccessAtMs, bytesInTransit } = getTraffic(host)
    const allowedUntilMs =
      Math.max(lastSuccessAtMs, startedAtMs) + slowestTransferMs(bytesInTransit)

    return canQueue ? lastSuccessAtMs : Math.min(nowMs(), allowedUntilMs)
  }

  return within(
    callName,
    { timeoutMs, signal, closed: host.signal, progressAtMs, timeoutError },
    work,
  )
}

export interface AttachmentRequest {
  readonly method: 'GET' | 'PUT' | 'DELETE'
  readonly address: AttachmentAddress
  /**
   * The chunk's index and its encrypted length. Without a chunk, DELETE deletes the whole file, and
   * PUT restores a document's deleted file.
   */
  readonly chunk?: { readonly index: number; readonly length: number }
  readonly query?: Readonly<Record<string, string>>
  readonly body?: Uint8Array
  readonly accessKey?: Uint8Array
  /**
   * When the request fails instead of waiting: in any `outage`, or only if this device is
   * `offline`. By default, it always waits.
   */
  readonly failsWhen?: 'outage' | 'offline' | undefined
  readonly signal: AbortSignal
}

/** The document that an attachment belongs to, as the feature `documents` provides it. */
export interface OwningDocument {
  readonly id: string
  readonly room: string | undefined
  /** Runs a request that needs a writer's access key. */
  asWriter(signal: AbortSignal, send: (accessKey: Uint8Array) => Promise<unknown>): Promise<void>
}

interface Answer {
  readonly status: number
  readonly body: Uint8Array
}

/** `outage` means that the edge is out of reach, or that its answer has broken off. */
type SendResult = Answer | 'outage'

const isSuccess = (result: SendResult) => result !== 'outage' && result.status < 300

/**
 * Sends a request, and resolves to its successful answer. While the edge is unreachable, it keeps
 * retrying until the request's signal aborts.
 */
export async function request(host: FeatureHost, details: AttachmentRequest): Promise<Answer> {
  let errorAnswerCount = 0

  for (let retry = 0; ; retry++) {
    const answer = await sendInTurn(host, details)
    if (answer === 'displaced') {
      continue
    }

    if (answer !== 'outage' && isSuccess(answer)) {
      return answer
    }

    if (answer === 'outage') {
      throwUnlessWaiting(details)
    }

    // We wait out an outage, but retry after an error only if it is temporary.
    let delayMs = backoffMs(retry, RETRY_BASE_MS, RETRY_MAX_MS, Math.random)
    if (answer !== 'outage') {
      const { error, retryAfterMs } = parseRefusal(host, answer)
      errorAnswerCount += 1

      // Temporary errors, such as that of an overloaded edge, have the same code as an outage.
      const isTemporary = error.code === 'edge-unreachable' || error.code === 'rate-limited'
      if (!isTemporary || errorAnswerCount >= ERROR_ANSWERS_MAX) {
        throw error
      }

      delayMs = Math.max(delayMs, Math.min(retryAfterMs, RETRY_MAX_MS))
    }

    await sleep(delayMs, details.signal)
  }
}

/**
 * Sends a request that uploads, deletes or restores an attachment. If it belongs to a document, the
 * request must carry the access key of a member who may write to that document. It resolves to the
 * status of the answer.
 */
export async function sendChange(
  host: FeatureHost,
  details: AttachmentRequest,
  document?: OwningDocument,
): Promise<number | undefined> {
  if (document === undefined) {
    return (await request(host, details)).status
  }

  let status: number | undefined
  await document.asWriter(details.signal, async (accessKey) => {
    status = (await request(host, { ...details, accessKey })).status
  })

  return status
}

/**
 * Makes a single attempt to download a chunk that is not needed yet. It resolves to undefined after
 * any failure, which `request` will then retry or report if the chunk is still wanted.
 */
export async function requestAhead(
  host: FeatureHost,
  details: AttachmentRequest,
): Promise<Uint8Array | undefined> {
  const answer = await sendInTurn(host, details).catch(() => undefined)
  return typeof answer === 'object' && isSuccess(answer) ? answer.body : undefined
}

function throwUnlessWaiting({ failsWhen }: AttachmentRequest): void {
  if (failsWhen === 'outage') {
    throw new WaypostError('edge-unreachable', 'the edge is out of reach')
  }

  // We ask the browser only after an attempt, because a local edge needs no network.
  if (failsWhen === 'offline' && globalThis.navigator?.onLine === false) {
    throw new WaypostError('edge-unreachable', 'this device is offline', {
      hint: 'Try again when it is online. With a persistent identity, `attach()` queues files of up to 64 MiB.',
    })
  }
}

function sendInTurn(
  host: FeatureHost,
  details: AttachmentRequest,
): Promise<SendResult | 'displaced'> {
  const bytes = details.chunk?.length ?? 0
  if (bytes <= SMALL_CHUNK_BYTES) {
    return send(host, details)
  }

  return getWindow(host, details.method).run(
    { bytes, signal: details.signal },
    (signal) => send(host, { ...details, signal }),
    isSuccess,
  )
}

async function send(host: FeatureHost, details: AttachmentRequest): Promise<SendResult> {
  const { method, address, body, accessKey, signal } = details
  signal.throwIfAborted()

  const transfer = new Transfer(host, details)
  try {
    const response = await getAttachmentEdge(host).fetch(requestPath(details), {
      method,
      body: (body as Uint8Array<ArrayBuffer> | undefined) ?? null,
      headers: accessKey === undefined ? {} : { [ACCESS_KEY_HEADER]: toBase64url(accessKey) },
      withPass: true,
      room: accessScope(address),
      signal,
      timeoutSignal: transfer.timeoutSignal,
    })

    const answer = await readAnswer(response, transfer)
    if (isSuccess(answer)) {
      getTraffic(host).lastSuccessAtMs = nowMs()
    }

    return answer
  } catch (error) {
    signal.throwIfAborted()

    const isOutage = hasErrorCode(error, 'edge-unreachable') || hasErrorCode(error, 'rate-limited')
    if (!isOutage) {
      throw error
    }

    return 'outage'
  } finally {
    transfer.end()
  }
}

/** Follows one request, so that it times out when it has stalled, but not for being slow. */
class Transfer {
  readonly #timeout = new AbortController()
  readonly timeoutSignal = this.#timeout.signal
  readonly #traffic: ReturnType<typeof getTraffic>
  readonly #chunkBytes: number
  readonly #cancelDeadline: () => void
  #isInTransit = false
  #silentSinceMs = nowMs()

  constructor(host: FeatureHost, { chunk, body }: AttachmentRequest) {
    this.#traffic = getTraffic(host)
    this.#chunkBytes = chunk?.length ?? 0

    // An upload shares the link with the chunks that are already in transit. But the edge waits no
    // longer for any body than a whole chunk may take.
    if (body !== undefined) {
      this.#markInTransit()
      this.#silentSinceMs += slowestTransferMs(Math.min(this.#traffic.bytesInTransit, CHUNK_BYTES))
    }

    const deadline = { timeoutMs: SILENCE_MAX_MS, progressAtMs: () => this.#silentSinceMs }
    this.#cancelDeadline = setProgressDeadline(deadline, () => this.#timeout.abort())
  }

  /** Returns the response's body as a stream whose every piece counts as progress. */
  watch(body: ByteStream): ByteStream {
    const reader = body.getReader()
    const read = () => {
      this.#markInTransit()
      this.#silentSinceMs = nowMs()
      return reader.read()
    }

    return { getReader: () => ({ read, cancel: () => reader.cancel() }) }
  }

  end(): void {
    this.#cancelDeadline()

    if (this.#isInTransit) {
      this.#traffic.bytesInTransit -= this.#chunkBytes
    }
  }

  #markInTransit(): void {
    if (!this.#isInTransit) {
      this.#isInTransit = true
      this.#traffic.bytesInTransit += this.#chunkBytes
    }
  }
}

async function readAnswer({ ok, status, body }: Response, transfer: Transfer): Promise<Answer> {
  const stream = body && transfer.watch(body)

  // Each runtime has its own errors for a connection that breaks while we read.
  const bytes = await readStream(stream, CHUNK_BYTES + CHUNK_OVERHEAD_BYTES).catch((cause) => {
    throw new WaypostError('edge-unreachable', "the edge's answer has broken off", { cause })
  })

  if (bytes === undefined && ok) {
    throw new WaypostError('damaged', 'the edge has sent more bytes than any chunk can have')
  }

  // For an error, the status is enough if the body is too long.
  return { status, body: bytes ?? NO_BYTES }
}

/** Returns the room that the user must have access to. A document without one has a stand-in. */
function accessScope({ room, document }: AttachmentAddress): string | undefined {
  if (room !== undefined) {
    return room
  }

  return document === undefined ? undefined : DOCUMENT_SCOPE + document
}

/**
 * Returns the first configured edge. Edges do not share their data, so attachments (like documents)
 * keep using that one even when the client fails over to another.
 */
function getAttachmentEdge(host: FeatureHost): EdgeAccess {
  return getEdges(host).configured[0] ?? host.edge
}

function requestPath({ address, chunk, query }: AttachmentRequest): string {
  const { id, document, room } = address
  const basePath = document === undefined ? 'v1' : `v1/documents/${document}`
  const chunkPath = chunk === undefined ? '' : `/${chunk.index}`

  const search = new URLSearchParams(query)
  if (room !== undefined) {
    search.set('room', room)
  }

  return `${basePath}/attachments/${id}${chunkPath}?${search}`
}

function parseRefusal(host: FeatureHost, { status, body }: Answer) {
  const text = new TextDecoder().decode(body)
  const { code, message = '', retryAfterMs } = parseEdgeError(parseJsonFields(text))

  // The edge's message for these already tells the user what to do.
  const hasOwnAdvice = code === 'not-found' || code === 'not-uploaded'
  const error = hasOwnAdvice
    ? refusalError(code, message)
    : responseError(getAttachmentEdge(host).url, status, text)

  return { error, retryAfterMs }
}
