// Sends a file to one recipient, and resumes it after an interruption. offer.ts describes the wire
// format.
//
// When its stream is lost, the upload waits for the same endpoint (a tab or a process) to return,
// and continues without involving either application. If a new endpoint of the same peer appears
// instead, the peer has probably reloaded its page, so that endpoint gets a fresh offer. No other
// peer is ever offered the file.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { sleep } from '../../../../protocol/core/base/promises.ts'
import { readStream } from '../../../../protocol/core/base/read-stream.ts'
import { RECONNECT_GRACE_MS } from '../../../../protocol/core/base/timeouts.ts'
import { TICK_MS } from '../../../../protocol/core/channels/stall-detector.ts'
import type { RoomFileOptions } from '../../api.ts'
import { nowMs } from '../../base/clock.ts'
import type { Endpoint } from '../../base/endpoint.ts'
import { TIMED_OUT } from '../../streams/reset-codes.ts'
import type { PeerStream } from '../../streams/stream.ts'
import { tryDecodeCbor } from '../messages.ts'
import { checkSignal, findRecipient, openWithHeader, type TransferOwner } from '../transfers.ts'
import { DECLINED, type FileOffer, isOffset, PART_BYTES } from './offer.ts'
import { explainReset, peerLeftError, stalledError, waitForStep } from './transfer-steps.ts'

/** The size of one write, and so the step in which progress is reported. */
const WRITE_BYTES = 64 * 1_024
/** The receiver answers an offer with a single CBOR number, which takes at most this many bytes. */
const ANSWER_BYTES_MAX = 9
/**
 * After an outage, we may see the receiver in the room before it sees us, and until then it refuses
 * our offers as coming from a stranger. We give up after this many such refusals.
 */
const REFUSALS_MAX = 30

/** What the uploads of one call share. */
export interface SendFileCall {
  readonly owner: TransferOwner
  readonly channel: string
  readonly file: Blob
  readonly offer: Omit<FileOffer, 'isResumed'>
  readonly options: RoomFileOptions
  /**
   * The connection ids of the endpoints that cannot be a recipient's reloaded page, because they
   * existed before the first offer or have had an offer since.
   */
  readonly knownEndpoints: Set<string>
}

/** A stream whose offer the receiver has accepted. */
interface AcceptedOffer {
  readonly endpoint: Endpoint
  readonly stream: PeerStream
  /** The position from which the receiver wants the file. */
  readonly offset: number
}

/** Sends the file to one recipient, over as many streams as that takes. */
export class Upload {
  readonly #call: SendFileCall
  readonly #onProgress: (fraction: number) => void
  /** When we last began a write. During an outage, the caller's timeout counts from then. */
  #progressAtMs = 0

  constructor(call: SendFileCall, onProgress: (fraction: number) => void) {
    this.#call = call
    this.#onProgress = onProgress
  }

  /** Resolves when the receiver has confirmed the whole file. */
  async run(recipient: Endpoint): Promise<undefined> {
    let accepted = await this.#offer(findRecipient(this.#call.owner, recipient), 'first')

    for (;;) {
      try {
        return await this.#send(accepted)
      } catch (error) {
        abortStream(accepted.stream, error)

        const isOutage = (error as WaypostError).code === 'peer-unreachable'
        if (!isOutage) {
          throw explainReset(error, 'receiver')
        }
      }

      accepted = await this.#resume(accepted)
    }
  }

  /** After an outage, an offer goes to the `sameEndpoint` as before, or to a `reloadedPage`. */
  async #offer(
    endpoint: Endpoint,
    kind: 'first' | 'sameEndpoint' | 'reloadedPage',
    timeoutMs = this.#call.options.timeoutMs,
  ): Promise<AcceptedOffer> {
    const { owner, channel, offer, options, knownEndpoints } = this.#call
    const isResumed = kind === 'sameEndpoint'
    const limits = { signal: options.signal, timeoutMs: options.offerTimeoutMs ?? timeoutMs }
    const header = { channel, offer: { ...offer, isResumed } }

    const stream = await openWithHeader(owner, endpoint, header, limits)

    // The endpoints that the peer has now are its other tabs, and `#resume` must not mistake one of
    // them for the receiver's reloaded page.
    if (kind === 'first') {
      for (const { connectionId } of stream.remote.siblings()) {
        knownEndpoints.add(connectionId)
      }
    }

    try {
      // A resumed offer is answered by the peer's client, and a new one by its application.
      const answer = readOffset(stream, offer.size)
      const offset = await (isResumed
        ? waitForStep(answer, () => stream, 'receiver', timeoutMs)
        : stream.watch(answer, 'the receiver did not answer the offer of the file'))

      return { endpoint, stream, offset }
    } catch (error) {
      abortStream(stream, error)

      const { code, cause } = error as WaypostError
      const isDeclined = code === 'reset' && cause === DECLINED
      if (!isDeclined) {
        throw explainReset(error, 'receiver')
      }

      throw new WaypostError('declined', 'the receiver declined the file', {
        hint: 'It called `decline()`.',
      })
    }
  }

  /** Writes the file from `offset` on, and waits for the confirmation of its last byte. */
  async #send({ stream, offset }: AcceptedOffer): Promise<undefined> {
    const { file, options } = this.#call
    const writer = stream.writable.getWriter()
    const wait = (step: Promise<unknown>) =>
      waitForStep(step, () => stream, 'receiver', options.timeoutMs)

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
  async #resume(lost: AcceptedOffer): Promise<AcceptedOffer> {
    const { options, knownEndpoints } = this.#call
    const { remote } = lost.stream
    const isReloadedPage = (other: Endpoint) =>
      !knownEndpoints.has(other.connectionId) && this.#isInRoom(other)

    let refusals = 0

    // A peer that has only lost its connection is waited for indefinitely. One that has left gets a
    // grace period, during which its reloaded page may still appear. We look once every tick.
    for (let sinceLeftMs = 0; sinceLeftMs < RECONNECT_GRACE_MS; await sleep(TICK_MS)) {
      checkSignal(options.signal)

      const remainingMs = this.#requireRemainingMs()
      sinceLeftMs = remote.hasLeft() ? sinceLeftMs + TICK_MS : 0

      const isBack = this.#isInRoom(lost.endpoint)
      const endpoint = isBack ? lost.endpoint : remote.siblings().findLast(isReloadedPage)
      if (endpoint === undefined) {
        continue
      }

      // No other upload of this call may now take this endpoint for its receiver's reloaded page.
      knownEndpoints.add(endpoint.connectionId)

      try {
        return await this.#offer(endpoint, isBack ? 'sameEndpoint' : 'reloadedPage', remainingMs)
      } catch (error) {
        const { code, cause } = error as WaypostError

        // We took a new endpoint for the reloaded page, but it has not answered. It may be an
        // unrelated tab, while the real receiver is merely offline, so we keep waiting.
        const mayBeAnotherTab = !isBack && !remote.hasLeft()
        if (code === 'timeout' && mayBeAnotherTab) {
          continue
        }

        // We try again after another outage, and while the receiver does not list us as a member
        // yet. Any other error is final.
        const isOutage = code === 'peer-unreachable'
        if (!isOutage) {
          if (cause !== 'not-a-member' || refusals >= REFUSALS_MAX) {
            throw error
          }

          refusals += 1
        }

        // This new endpoint has had no chance to answer, so it may get another offer.
        if (!isBack) {
          knownEndpoints.delete(endpoint.connectionId)
        }
      }
    }

    throw peerLeftError('receiver')
  }

  /** Returns what is left of the caller's timeout, if it has set one. Throws if nothing is. */
  #requireRemainingMs(): number | undefined {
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
      return this.#call.owner.findEndpoint(endpoint).connectionId === endpoint.connectionId
    } catch (error) {
      if ((error as WaypostError).code === 'peer-unreachable') {
        return false
      }

      throw error
    }
  }
}

/**
 * Aborts the stream, so that the receiver does not keep waiting for more data. This has no effect
 * on a stream that has already failed.
 */
function abortStream(stream: PeerStream, error: unknown): void {
  const failure = error as WaypostError
  stream.breakOff(failure, failure.code === 'timeout' ? TIMED_OUT : 0)
}

/** Reads the receiver's answer to an offer: the position from which it wants the file. */
async function readOffset(stream: PeerStream, size: number): Promise<number> {
  const answer = await readStream(stream.readable, ANSWER_BYTES_MAX)
  const [offset] = tryDecodeCbor(answer ?? new Uint8Array())
  if (isOffset(offset, size)) {
    return offset
  }

  throw new WaypostError('unverified', 'the receiver asked for a position outside the file')
}

/**
 * Reads the part that begins at `position`. Browsers refuse to read a file that has changed on disk
 * since it was chosen, so the bytes always match the hash in our offer.
 */
export async function readPart(file: Blob, position: number): Promise<Uint8Array<ArrayBuffer>> {
  try {
    return new Uint8Array(await file.slice(position, position + PART_BYTES).arrayBuffer())
  } catch (cause) {
    const hint = 'It may have been changed or deleted. `cause` has the details.'
    throw new WaypostError('storage-failed', 'the file could not be read', { cause, hint })
  }
}
