// Implements `channel.sendFile()`. It starts an `Upload` (upload.ts) for each recipient, and
// combines their progress and their results. The *owner* is the room or the client that the channel
// belongs to.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { lazy } from '../../../../protocol/core/base/promises.ts'
import type { FileResult, RoomFileOptions, To } from '../../api.ts'
import { TIMER_MAX_MS } from '../../base/clock.ts'
import { type Endpoint, toContact } from '../../base/endpoint.ts'
import { report } from '../../base/listeners.ts'
import { checkDuration, checkOptions } from '../../base/options.ts'
import { isList, sendToEach } from '../recipients.ts'
import { findPermittedRecipient, type TransferOwner } from '../transfers.ts'
import { sampleOf } from './offer.ts'
import { type SendFileCall, Upload } from './upload.ts'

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
