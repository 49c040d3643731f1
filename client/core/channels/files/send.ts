// Sends files, and resumes them after an interruption. offer.ts describes the wire format.
//
// Each recipient has its own `Upload`. When its stream is lost, the upload waits for the same
// endpoint to return, and continues without involving either application. If a new endpoint of the
// same peer appears instead, the peer has probably reloaded its page, so that endpoint gets a fresh
// offer. No other peer is ever offered the file.

import { concat } from '../../../../protocol/core/base/bytes.ts'
import { toHex } from '../../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { lazy, sleep } from '../../../../protocol/core/base/promises.ts'
import { readStream } from '../../../../protocol/core/base/read-stream.ts'
import { RECONNECT_GRACE_MS } from '../../../../protocol/core/base/timeouts.ts'
import { TICK_MS } from '../../../../protocol/core/channels/stall-detector.ts'
import type { FileResult, RoomFileOptions, To } from '../../api.ts'
import { nowMs, TIMER_MAX_MS } from '../../base/clock.ts'
import { report } from '../../base/listeners.ts'
import { checkDuration, checkOptions } from '../../base/options.ts'
import { contactOf, type Endpoint } from '../../base/types.ts'
import { openSuite } from '../../identity/identity.ts'
import { type PeerStream, TIMED_OUT } from '../../streams/stream.ts'
import { tryDecodeCbor } from '../messages.ts'
import { isList, sendToEach } from '../recipients.ts'
import { checkSignal, findRecipient, openWithHeader, type TransferOwner } from '../transfers.ts'
import { DECLINED, type FileOffer, isOffset, PART_BYTES } from './offer.ts'
import { explainReset, leftError, stalledError, waitForStep } from './patience.ts'

/** The size of one write, and so the step in which progress is reported. */
const WRITE_BYTES = 64 * 1_024
/** An answer is one number. */
const ANSWER_BYTES_MAX = 9
/**
 * After an outage, the receiver may list us later than we list it. This many refusals in a row mean
 * that it does not want us.
 */
const REFUSALS_MAX = 30

const OPTIONS = [
  'to',
  'metadata',
  'timeoutMs',
  'offerTimeoutMs',
  'signal',
  'onProgress',
  'onResult',
]

/** These errors concern the whole call, and not just one of its recipients. */
const FATAL_CODES = ['aborted', 'closed', 'too-large']

let lastCallNumber = 0

/** What the uploads of one call share. */
interface SendFileCall {
  readonly owner: TransferOwner
  readonly channel: string
  readonly file: Blob
  readonly offer: Omit<FileOffer, 'isResumed'>
  readonly options: RoomFileOptions
  /**
   * The connection ids of the endpoints that cannot be a recipient's reloaded page, because they
   * are old or have had their offer.
   */
  readonly known: Set<string>
}

/**
 * Sends a file to one peer, to a list of them, or to everyone in the room. In the last case, it
 * resolves with a result for each peer.
 */
export async function sendFile(
  owner: TransferOwner,
  channel: string,
  file: Blob,
  options: RoomFileOptions & { readonly to?: To | readonly To[] } = {},
): Promise<FileResult[] | undefined> {
  checkOptions('sendFile', options, OPTIONS)
  checkDuration('sendFile: offerTimeoutMs', options.offerTimeoutMs, TIMER_MAX_MS)

  if (!(file instanceof Blob)) {
    throw new TypeError('sendFile: the file must be a File or a Blob')
  }

  const { to } = options
  if (to === undefined) {
    const endpoints = listEveryone(owner)
    owner.checkRight(endpoints[0])
    const upload = await prepareUploads(owner, channel, file, options)
    return Promise.all(endpoints.map(upload))
  }

  // The file is hashed once, and only if a recipient can be reached.
  const prepare = lazy(() => prepareUploads(owner, channel, file, options))
  const sendTo = async (recipient: To) => {
    const endpoint = findRecipient(owner, recipient)
    owner.checkRight(endpoint)

    const upload = await prepare()
    const { error } = await upload(endpoint)
    if (error !== undefined) {
      throw error
    }
  }

  await (isList(to) ? sendToEach(to, sendTo) : sendTo(to))
  return undefined
}

function listEveryone(owner: TransferOwner): readonly Endpoint[] {
  if (owner.audience === undefined) {
    throw new TypeError('sendFile: `to` is missing; name a peer')
  }

  const endpoints = owner.audience()
  if (endpoints === undefined) {
    const problem = `the room '${owner.room}' is reconnecting, so we do not know who is in it`
    throw new WaypostError('edge-unreachable', problem, {
      hint: "Send it again when `room.state` is 'connected'.",
    })
  }

  return endpoints
}

/** Hashes the file, and resolves to a function that uploads it to an endpoint. */
async function prepareUploads(
  owner: TransferOwner,
  channel: string,
  file: Blob,
  options: RoomFileOptions,
): Promise<(endpoint: Endpoint) => Promise<FileResult>> {
  const { metadata, signal, onProgress, onResult } = options
  const { name = 'file', type, size } = file as File

  const callNumber = ++lastCallNumber
  const hash = await hashFile(file, signal)
  const offer = { name, type, size, metadata, call: callNumber, hash }
  const call: SendFileCall = { owner, channel, file, offer, options, known: new Set() }

  /** The progress of each recipient that has accepted the file and has not failed. */
  const fractions = new Map<Endpoint, number>()

  return async (endpoint: Endpoint): Promise<FileResult> => {
    const recipient = { ...contactOf(endpoint), connectionId: endpoint.connectionId }
    const upload = new Upload(call, endpoint, (fraction) => {
      fractions.set(endpoint, fraction)
      onProgress?.(average([...fractions.values()]))
    })

    const error = await upload.run().catch((error: unknown) => {
      fractions.delete(endpoint)

      if (!(error instanceof WaypostError) || FATAL_CODES.includes(error.code)) {
        throw error
      }

      return error
    })

    const result: FileResult = { to: recipient, state: error ? 'failed' : 'received', error }
    Promise.resolve(result).then(onResult).catch(report)
    return result
  }
}

function average(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length
}

/** Sends the file to one recipient, over as many streams as that takes. */
class Upload {
  readonly #call: SendFileCall
  readonly #onProgress: (fraction: number) => void
  #endpoint: Endpoint
  #stream!: PeerStream
  #progressAtMs = 0

  constructor(call: SendFileCall, endpoint: Endpoint, onProgress: (fraction: number) => void) {
    this.#call = call
    this.#endpoint = endpoint
    this.#onProgress = onProgress
  }

  async run(): Promise<undefined> {
    const { owner, options } = this.#call
    const endpoint = findRecipient(owner, this.#endpoint)
    let offset = await this.#offer(endpoint, { isResumed: false, timeoutMs: options.timeoutMs })

    for (;;) {
      try {
        return await this.#send(offset)
      } catch (error) {
        giveUp(this.#stream, error)
        if ((error as WaypostError).code !== 'peer-unreachable') {
          throw explainReset(error, 'receiver')
        }
      }

      offset = await this.#resume()
    }
  }

  /** Resolves to the offset from which the endpoint wants the file. */
  async #offer(
    endpoint: Endpoint,
    { isResumed, timeoutMs }: { isResumed: boolean; timeoutMs: number | undefined },
  ): Promise<number> {
    const { owner, channel, offer, options, known } = this.#call
    const limits = { signal: options.signal, timeoutMs: options.offerTimeoutMs ?? timeoutMs }
    const header = [channel, { ...offer, isResumed }]

    const stream = await openWithHeader(owner, endpoint, header, limits)
    stream.hasWriteTimeout = false
    stream.ownsChunks = true

    // The endpoints that exist at the time of the first offer are other tabs, not reloaded pages.
    if (this.#stream === undefined) {
      for (const { connectionId } of stream.remote.siblings()) {
        known.add(connectionId)
      }
    }

    try {
      const answer = readOffset(stream, offer.size)
      const offset = await (isResumed
        ? waitForStep(answer, () => stream, 'receiver', timeoutMs)
        : stream.watch(answer, 'the receiver did not answer the offer of the file'))
      this.#endpoint = endpoint
      this.#stream = stream

      return offset
    } catch (error) {
      giveUp(stream, error)

      const { code, cause } = error as WaypostError
      if (code !== 'reset' || cause !== DECLINED) {
        throw explainReset(error, 'receiver')
      }

      throw new WaypostError('declined', 'the receiver declined the file', {
        hint: 'It called `decline()`.',
      })
    }
  }

  async #send(offset: number): Promise<undefined> {
    const { file, options } = this.#call
    const writer = this.#stream.writable.getWriter()
    const wait = (step: Promise<unknown>) =>
      waitForStep(step, () => this.#stream, 'receiver', options.timeoutMs)

    for (let position = offset; position < file.size; position += PART_BYTES) {
      const part = await readPart(file, position)

      for (let start = 0; start < part.length; start += WRITE_BYTES) {
        this.#progressAtMs = nowMs()
        this.#onProgress((position + start) / file.size)
        await wait(writer.write(part.subarray(start, start + WRITE_BYTES)))
      }
    }

    this.#progressAtMs = nowMs()

    // If the stream has already failed, `close()` rejects with a TypeError, whereas `closed`
    // rejects with the real cause.
    await wait(Promise.all([writer.closed, writer.close()]))
    this.#onProgress(1)
    return undefined
  }

  /** Waits until the receiver, or its reloaded page, has answered a new offer. */
  async #resume(): Promise<number> {
    const { options, known } = this.#call
    const { remote } = this.#stream
    const isReloadedPage = (other: Endpoint) =>
      !known.has(other.connectionId) && this.#isInRoom(other)

    let refusals = 0
    for (let goneMs = 0; goneMs < RECONNECT_GRACE_MS; await sleep(TICK_MS)) {
      checkSignal(options.signal)

      const remainingMs = this.#checkTimeout()
      goneMs = remote.hasLeft() ? goneMs + TICK_MS : 0

      const isBack = this.#isInRoom(this.#endpoint)
      const endpoint = isBack ? this.#endpoint : remote.siblings().findLast(isReloadedPage)
      if (endpoint === undefined) {
        continue
      }

      known.add(endpoint.connectionId)

      try {
        return await this.#offer(endpoint, { isResumed: isBack, timeoutMs: remainingMs })
      } catch (error) {
        const { code, cause } = error as WaypostError

        // An unanswered offer may have gone to another tab, while the receiver is merely offline.
        if (code === 'timeout' && !isBack && !remote.hasLeft()) {
          continue
        }

        if (code !== 'peer-unreachable') {
          refusals += 1
          if (cause !== 'not-a-member' || refusals > REFUSALS_MAX) {
            throw error
          }
        }

        if (!isBack) {
          known.delete(endpoint.connectionId)
        }
      }
    }

    throw leftError('receiver')
  }

  /** Returns what is left of the caller's timeout, if it has set one. Throws if nothing is. */
  #checkTimeout(): number | undefined {
    const { timeoutMs } = this.#call.options
    if (timeoutMs === undefined) {
      return undefined
    }

    const remainingMs = this.#progressAtMs + timeoutMs - nowMs()
    if (remainingMs <= 0) {
      throw stalledError(timeoutMs)
    }

    return remainingMs
  }

  /** Throws if the room or the client is closed. */
  #isInRoom(endpoint: Endpoint): boolean {
    try {
      return this.#call.owner.endpointOf(endpoint).connectionId === endpoint.connectionId
    } catch (error) {
      if ((error as WaypostError).code === 'peer-unreachable') {
        return false
      }

      throw error
    }
  }
}

/**
 * Tells the receiver, which would otherwise keep waiting. This has no effect on a stream that has
 * already failed.
 */
function giveUp(stream: PeerStream, error: unknown): void {
  const failure = error as WaypostError
  stream.breakOff(failure, failure.code === 'timeout' ? TIMED_OUT : 0)
}

async function readOffset(stream: PeerStream, size: number): Promise<number> {
  const answer = await readStream(stream.readable, ANSWER_BYTES_MAX)
  const [offset] = tryDecodeCbor(answer ?? new Uint8Array())
  if (isOffset(offset, size)) {
    return offset
  }

  throw new WaypostError('unverified', 'the receiver asked for a position outside the file')
}

/**
 * Hashes the whole file, because a name, a size and a date do not prove that two files are the
 * same. WebCrypto cannot hash a stream.
 */
async function hashFile(file: Blob, signal: AbortSignal | undefined): Promise<string> {
  const suite = await openSuite()
  const { sha256 } = suite.hash
  const hashes: Uint8Array[] = []

  // The offer waits for this, so each part is read while the one before it is being hashed.
  let hashing: Promise<unknown> | undefined
  for (let position = 0; position < file.size; position += PART_BYTES) {
    checkSignal(signal)
    const [part] = await Promise.all([readPart(file, position), hashing])
    hashing = sha256(part).then((hash) => hashes.push(hash))
  }

  await hashing

  return toHex(await sha256(concat(hashes)))
}

/** A file that has changed on disk can no longer be read, so its contents always match the hash. */
async function readPart(file: Blob, position: number): Promise<Uint8Array<ArrayBuffer>> {
  try {
    return new Uint8Array(await file.slice(position, position + PART_BYTES).arrayBuffer())
  } catch (cause) {
    const hint = 'It may have been changed or deleted. `cause` has the details.'
    throw new WaypostError('storage-failed', 'the file could not be read', { cause, hint })
  }
}
