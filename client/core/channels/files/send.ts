// Implements `channel.sendFile()`. It hashes the file once, starts an `Upload` (upload.ts) for each
// recipient, and combines their progress and their results.

import { concat } from '../../../../protocol/core/base/bytes.ts'
import { toHex } from '../../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { lazy } from '../../../../protocol/core/base/promises.ts'
import type { FileResult, RoomFileOptions, To } from '../../api.ts'
import { TIMER_MAX_MS } from '../../base/clock.ts'
import { type Endpoint, toContact } from '../../base/endpoint.ts'
import { report } from '../../base/listeners.ts'
import { checkDuration, checkOptions } from '../../base/options.ts'
import { openSuite } from '../../identity/open-suite.ts'
import { isList, sendToEach } from '../recipients.ts'
import { checkSignal, findRecipient, type TransferOwner } from '../transfers.ts'
import { PART_BYTES } from './offer.ts'
import { readPart, type SendFileCall, Upload } from './upload.ts'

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
    const endpoints = requireEveryone(owner)
    owner.checkRight(endpoints[0])

    const uploadTo = await prepareUploads(owner, channel, file, options)
    return Promise.all(endpoints.map(uploadTo))
  }

  // The file is hashed once, and only if a recipient can be reached.
  const prepare = lazy(() => prepareUploads(owner, channel, file, options))
  const sendTo = async (recipient: To) => {
    const endpoint = findRecipient(owner, recipient)
    owner.checkRight(endpoint)

    const uploadTo = await prepare()
    const { error } = await uploadTo(endpoint)
    if (error !== undefined) {
      throw error
    }
  }

  await (isList(to) ? sendToEach(to, sendTo) : sendTo(to))
  return undefined
}

function requireEveryone(owner: TransferOwner): readonly Endpoint[] {
  if (owner.listEveryone === undefined) {
    throw new TypeError('sendFile: `to` is missing; name a peer')
  }

  const endpoints = owner.listEveryone()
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
  const call: SendFileCall = { owner, channel, file, offer, options, knownEndpoints: new Set() }

  /** The progress of each recipient that has accepted the file and has not failed. */
  const fractions = new Map<Endpoint, number>()

  return async (endpoint: Endpoint): Promise<FileResult> => {
    const recipient = { ...toContact(endpoint), connectionId: endpoint.connectionId }
    const upload = new Upload(call, (fraction) => {
      fractions.set(endpoint, fraction)
      onProgress?.(average([...fractions.values()]))
    })

    const error = await upload.run(endpoint).catch((error: unknown) => {
      fractions.delete(endpoint)

      // The failure of one recipient becomes its result. Anything else fails the whole call.
      if (!(error instanceof WaypostError) || FATAL_CODES.includes(error.code)) {
        throw error
      }

      return error
    })

    const result: FileResult = { to: recipient, state: error ? 'failed' : 'received', error }

    // A callback that throws is reported, and does not affect the result.
    Promise.resolve(result).then(onResult).catch(report)
    return result
  }
}

function average(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length
}

/**
 * Hashes the whole file, because a name, a size and a date do not prove that two files are the
 * same. WebCrypto cannot hash a stream, so the result is a hash of the hashes of the parts.
 */
async function hashFile(file: Blob, signal: AbortSignal | undefined): Promise<string> {
  const suite = await openSuite()
  const { sha256 } = suite.hash
  const partHashes: Uint8Array[] = []

  // The offer waits for this, so each part is read while the one before it is being hashed.
  let hashing: Promise<unknown> | undefined
  for (let position = 0; position < file.size; position += PART_BYTES) {
    checkSignal(signal)
    const [part] = await Promise.all([readPart(file, position), hashing])
    hashing = sha256(part).then((hash) => partHashes.push(hash))
  }

  await hashing

  return toHex(await sha256(concat(partHashes)))
}
