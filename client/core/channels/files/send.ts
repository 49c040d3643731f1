// Implements `channel.sendFile()`, in the wire format of offer.ts. It starts an `Upload` for each
// recipient, and combines their progress and their results.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { tryDecode } from '../../../../protocol/core/base/formats/basic-codecs.ts'
import { concat } from '../../../../protocol/core/base/formats/bytes.ts'
import { lazy, sleep } from '../../../../protocol/core/base/promises.ts'
import { RECONNECT_GRACE_MS } from '../../../../protocol/core/base/timeouts.ts'
import { TICK_MS } from '../../../../protocol/core/channels/stall-detector.ts'
import type { FileResult, RoomFileOptions, To } from '../../api.ts'
import { nowMs, TIMER_MAX_MS } from '../../base/clock.ts'
import { type Endpoint, toContact } from '../../base/endpoint.ts'
import { report } from '../../base/listeners.ts'
import { checkDuration, checkOptions } from '../../base/options.ts'
import type { PeerStream } from '../../streams/stream.ts'
import { isList, sendToEach } from '../recipients.ts'
import {
  checkSignal,
  findPermittedRecipient,
  openWithHeader,
  type TransferOwner,
} from '../transfers.ts'
import {
  DECLINED,
  FILE_REQUEST,
  type FileOffer,
  type FileRequest,
  hashRange,
  RANGE_BYTES_MAX,
  REQUEST_BYTES,
  readRange,
  sampleOf,
} from './offer.ts'
import {
  errorCode,
  explainReset,
  peerLeftError,
  resetCodeFor,
  stalledError,
  waitForStep,
} from './transfer-steps.ts'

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

/** An offer has its call's number, by which a receiver matches a resumed stream to its download. */
let lastCallNumber = 0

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

  const sending = new FileSending(owner, channel, file, options)
  const { to } = options
  if (to === undefined) {
    return sending.toEveryone()
  }

  if (isList(to)) {
    await sendToEach(to, (recipient) => sending.toOne(recipient))
  } else {
    await sending.toOne(to)
  }

  return undefined
}

/** One call of `sendFile()`. */
class FileSending {
  readonly #owner: TransferOwner
  /** Describes the file. That happens once, and only after we know that we may send it. */
  readonly #prepare: () => Promise<SendFileCall>
  /** The progress of each recipient that has accepted the file and has not failed. */
  readonly #fractions = new Map<Endpoint, number>()

  constructor(owner: TransferOwner, channel: string, file: Blob, options: RoomFileOptions) {
    this.#owner = owner
    this.#prepare = lazy(async () => {
      const offer = await createOffer(file, options)
      return { owner, channel, file, offer, options, ruledOutTabs: new Set() }
    })
  }

  async toEveryone(): Promise<FileResult[]> {
    const endpoints = requireEveryone(this.#owner)

    // Our right to send is the same for all members, so one of them, or none, stands for the room.
    // Each upload checks its own recipient again.
    const [anyMember] = endpoints
    this.#owner.assertMaySend(anyMember)

    const call = await this.#prepare()
    return Promise.all(endpoints.map((endpoint) => this.#upload(call, endpoint)))
  }

  /** The caller has named this recipient, so its failure is an error, and not just a result. */
  async toOne(recipient: To): Promise<void> {
    const endpoint = findPermittedRecipient(this.#owner, recipient)
    this.#owner.assertMaySend(endpoint)

    const { error } = await this.#upload(await this.#prepare(), endpoint)
    if (error !== undefined) {
      throw error
    }
  }

  /** Resolves to the recipient's result, even if it has failed. Rejects if the whole call has. */
  async #upload(call: SendFileCall, endpoint: Endpoint): Promise<FileResult> {
    const { onProgress, onResult } = call.options
    const to = { ...toContact(endpoint), connectionId: endpoint.connectionId }
    const upload = new Upload(call, (fraction) => {
      this.#fractions.set(endpoint, fraction)
      onProgress?.(average([...this.#fractions.values()]))
    })

    let result: FileResult = { to, state: 'received', error: undefined }

    try {
      await upload.run(endpoint)
    } catch (error) {
      this.#fractions.delete(endpoint)

      if (!(error instanceof WaypostError) || FATAL_CODES.includes(error.code)) {
        throw error
      }

      result = { to, state: 'failed', error }
    }

    // A callback that throws is reported, and does not affect the result.
    Promise.resolve(result).then(onResult).catch(report)
    return result
  }
}

function requireEveryone(owner: TransferOwner): readonly Endpoint[] {
  // Only a room has members to list.
  if (owner.listEveryone === undefined) {
    throw new TypeError('sendFile: `to` is missing; name a peer')
  }

  const members = owner.listEveryone()
  if (members === undefined) {
    const problem = `the room '${owner.room}' is reconnecting, so we do not know who is in it`
    throw new WaypostError('edge-unreachable', problem, {
      hint: "Send it again when `room.state` is 'online'.",
    })
  }

  return members
}

async function createOffer(file: Blob, options: RoomFileOptions): Promise<SendFileCall['offer']> {
  const { metadata } = options
  const { name = 'file', type, size } = file as File
  const callNumber = ++lastCallNumber

  return { name, type, size, metadata, call: callNumber, sample: await sampleOf(file) }
}

function average(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length
}

// ---- one upload ---------------------------------------------------------------------------------

/** The size of one write, and so the step in which progress is reported. */
const WRITE_BYTES = 64 * 1_024
/** The first write waits for a read of this size. Later reads overlap with the writing. */
const READ_BYTES = 16 * WRITE_BYTES
/**
 * After an outage, we may see the receiver in the room before it sees us, and until then it refuses
 * our offers as coming from a stranger. We give up after this many such refusals.
 */
const REFUSALS_MAX = 30

/** What the uploads of one call share. */
interface SendFileCall {
  readonly owner: TransferOwner
  readonly channel: string
  readonly file: Blob
  readonly offer: Omit<FileOffer, 'isResumed'>
  readonly options: RoomFileOptions
  /**
   * The connection ids of the tabs that cannot be a recipient's reloaded page, because they existed
   * before the first offer or have had an offer since.
   */
  readonly ruledOutTabs: Set<string>
}

interface SentOffer {
  readonly endpoint: Endpoint
  readonly stream: PeerStream
}

interface AcceptedOffer extends SentOffer {
  readonly request: FileRequest
}

/**
 * Sends the file to one recipient, over as many streams as that takes.
 *
 * When its stream is lost, the upload waits for the same tab to return, and continues without
 * involving either application. If a new tab of the same peer appears instead, the peer has
 * probably reloaded its page, so that tab gets a fresh offer. No other peer is ever offered the
 * file.
 */
class Upload {
  readonly #call: SendFileCall
  readonly #onProgress: (fraction: number) => void
  /** When we last began a write. During an outage, the caller's timeout counts from then. */
  #progressAtMs = 0

  constructor(call: SendFileCall, onProgress: (fraction: number) => void) {
    this.#call = call
    this.#onProgress = onProgress
  }

  /** Resolves when the receiver has confirmed the whole file. */
  async run(recipient: Endpoint): Promise<void> {
    let accepted = await this.#offerFirst(recipient)

    for (;;) {
      try {
        return await this.#send(accepted)
      } catch (error) {
        accepted.stream.abort(error, resetCodeFor(error))

        if (!isOutage(error)) {
          throw explainReset(error, 'receiver')
        }
      }

      accepted = await this.#resume(accepted)
    }
  }

  // ---- offering and sending ---------------------------------------------------------------------

  async #offerFirst(recipient: Endpoint): Promise<AcceptedOffer> {
    const { owner, options, ruledOutTabs } = this.#call
    const endpoint = findPermittedRecipient(owner, recipient)
    const sent = await this.#sendOffer(endpoint, { isResumed: false, timeoutMs: options.timeoutMs })

    // None of the tabs that the peer has now can later be the receiver's reloaded page.
    for (const { connectionId } of sent.stream.remote.listPeerEndpoints()) {
      ruledOutTabs.add(connectionId)
    }

    return this.#waitForDecision(sent)
  }

  /** Opens a new stream. The caller's `offerTimeoutMs`, if set, overrides the timeout. */
  async #sendOffer(
    endpoint: Endpoint,
    { isResumed, timeoutMs }: { isResumed: boolean; timeoutMs: number | undefined },
  ): Promise<SentOffer> {
    const { owner, channel, offer, options } = this.#call
    const limits = { signal: options.signal, timeoutMs: options.offerTimeoutMs ?? timeoutMs }
    const header = { channel, offer: { ...offer, isResumed } }

    return { endpoint, stream: await openWithHeader(owner, endpoint, header, limits) }
  }

  /** The peer's application answers a new offer. It has until the stream's timeout to decide. */
  #waitForDecision(sent: SentOffer): Promise<AcceptedOffer> {
    const answer = readRequest(sent.stream, this.#call.offer.size)
    const problem = 'the receiver did not answer the offer of the file'
    return requireAcceptance(sent, sent.stream.failIfStalled(answer, problem))
  }

  /** A resumed offer is answered automatically, so we wait for it as we do for any write. */
  #waitForRequest(sent: SentOffer, timeoutMs: number | undefined): Promise<AcceptedOffer> {
    const answer = readRequest(sent.stream, this.#call.offer.size)
    return requireAcceptance(sent, waitForReceiver(answer, sent.stream, timeoutMs))
  }

  /** Writes what the receiver has requested, and waits for the confirmation of the last byte. */
  async #send({ stream, request }: AcceptedOffer): Promise<void> {
    const { file, options } = this.#call
    const writer = stream.writable.getWriter()
    const wait = <Result>(step: Promise<Result>) => waitForReceiver(step, stream, options.timeoutMs)

    const write = (position: number, bytes: Uint8Array) => {
      this.#progressAtMs = nowMs()
      this.#onProgress(position / file.size)
      return writer.write(bytes)
    }

    let { start, end } = request
    while (start < end) {
      await wait(write(start, await hashRange(file, { start, end })))
      ;({ start, end } = await wait(readRequest(stream, file.size)))
    }

    stream.expect(file.size - start)

    const readAt = (position: number) => readRange(file, position, position + READ_BYTES)
    const writeAt = async (position: number, bytes: Uint8Array) => {
      for (let offset = 0; offset < bytes.length; offset += WRITE_BYTES) {
        await write(position + offset, bytes.subarray(offset, offset + WRITE_BYTES))
      }
    }

    let bytes = await readAt(start)
    for (let position = start; position < file.size; position += READ_BYTES) {
      ;[bytes] = await Promise.all([readAt(position + READ_BYTES), wait(writeAt(position, bytes))])
    }

    this.#progressAtMs = nowMs()

    // If the stream has already failed, `close()` rejects with a TypeError, whereas `closed`
    // rejects with the real cause.
    await wait(Promise.all([writer.closed, writer.close()]))
    this.#onProgress(1)
  }

  // ---- resuming ---------------------------------------------------------------------------------

  /**
   * Tries once every tick, until the receiver or its reloaded page has accepted a new offer. A peer
   * that has only lost its connection is waited for indefinitely. One that has left gets a grace
   * period, during which its reloaded page may still appear.
   */
  async #resume(lost: SentOffer): Promise<AcceptedOffer> {
    let sinceLeftMs = 0
    let refusals = 0

    while (sinceLeftMs < RECONNECT_GRACE_MS) {
      checkSignal(this.#call.options.signal)
      const remainingMs = this.#requireRemainingMs()
      sinceLeftMs = lost.stream.remote.hasLeft() ? sinceLeftMs + TICK_MS : 0

      try {
        const accepted = this.#isInRoom(lost.endpoint)
          ? await this.#offerToSameTab(lost, remainingMs)
          : await this.#offerToReloadedPage(lost, remainingMs)
        if (accepted !== undefined) {
          return accepted
        }
      } catch (error) {
        // Outages are retried without limit, and refusals only `REFUSALS_MAX` times.
        const mayRetry =
          isOutage(error) || (isRefusedAsStranger(error) && ++refusals <= REFUSALS_MAX)
        if (!mayRetry) {
          throw error
        }
      }

      await sleep(TICK_MS)
    }

    throw peerLeftError('receiver')
  }

  async #offerToSameTab(lost: SentOffer, timeoutMs: number | undefined): Promise<AcceptedOffer> {
    this.#call.ruledOutTabs.add(lost.endpoint.connectionId)

    const sent = await this.#sendOffer(lost.endpoint, { isResumed: true, timeoutMs })
    return this.#waitForRequest(sent, timeoutMs)
  }

  /** Resolves to undefined if the peer has no new tab that could be the reloaded page. */
  async #offerToReloadedPage(
    lost: SentOffer,
    timeoutMs: number | undefined,
  ): Promise<AcceptedOffer | undefined> {
    const { ruledOutTabs } = this.#call
    const { remote } = lost.stream
    const isNewTab = (tab: Endpoint) => !ruledOutTabs.has(tab.connectionId) && this.#isInRoom(tab)
    const newTab = remote.listPeerEndpoints().findLast(isNewTab)
    if (newTab === undefined) {
      return undefined
    }

    // A tab gets only one offer from all uploads of this call.
    ruledOutTabs.add(newTab.connectionId)

    try {
      const sent = await this.#sendOffer(newTab, { isResumed: false, timeoutMs })
      return await this.#waitForDecision(sent)
    } catch (error) {
      // A tab that does not answer may be unrelated, while the real receiver is merely offline.
      if (errorCode(error) === 'timeout' && !remote.hasLeft()) {
        return undefined
      }

      // This tab has had no chance to answer, so it may get another offer.
      if (isOutage(error) || isRefusedAsStranger(error)) {
        ruledOutTabs.delete(newTab.connectionId)
      }

      throw error
    }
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
      if (isOutage(error)) {
        return false
      }

      throw error
    }
  }
}

/** A receiver that has lost its access is unreachable too, but is not worth waiting for. */
function isOutage(error: unknown): boolean {
  return errorCode(error) === 'peer-unreachable' && (error as WaypostError).cause !== 'revoked'
}

function isRefusedAsStranger(error: unknown): boolean {
  return (error as WaypostError).cause === 'not-a-member'
}

/** Waits for a step of the transfer. Rejects if the transfer stalls, or the receiver leaves. */
function waitForReceiver<Result>(
  step: Promise<Result>,
  stream: PeerStream,
  timeoutMs: number | undefined,
): Promise<Result> {
  return waitForStep(step, () => stream, 'receiver', timeoutMs)
}

/** Waits for the answer to an offer. If there is none, this ends the stream and explains why. */
async function requireAcceptance(
  sent: SentOffer,
  answer: Promise<FileRequest>,
): Promise<AcceptedOffer> {
  try {
    return { ...sent, request: await answer }
  } catch (error) {
    sent.stream.abort(error, resetCodeFor(error))

    const { code, cause } = error as WaypostError
    if (code === 'reset' && cause === DECLINED) {
      const hint = 'It called `decline()`.'
      throw new WaypostError('declined', 'the receiver declined the file', { hint })
    }

    throw explainReset(error, 'receiver')
  }
}

/** Reads the receiver's next request. It sends no other until this one has been answered. */
async function readRequest(stream: PeerStream, size: number): Promise<FileRequest> {
  const reader = stream.readable.getReader()
  let bytes = new Uint8Array()
  let request: FileRequest | undefined

  // The request for the contents is the last one, so the receiver's half must end after it.
  while (bytes.length < REQUEST_BYTES || (request && request.start === request.end)) {
    const { done, value } = await reader.read()
    if (done) {
      break
    }

    bytes = concat([bytes, value])
    request = tryDecode(FILE_REQUEST, bytes)
  }

  reader.releaseLock()

  const { start = 0, end = -1 } = request ?? {}
  if (start <= end && end <= Math.min(size, start + RANGE_BYTES_MAX)) {
    return { start, end }
  }

  throw new WaypostError('unverified', 'the receiver asked for a position outside the file', {
    hint: 'Send the file again.',
  })
}
