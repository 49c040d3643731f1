// The `compress` option of channels. This module is loaded when the first such message is sent or
// received.
//
// Each message is compressed on its own, before encryption, so it can take any path, and its length
// reveals nothing about other messages. Compression is asynchronous, so all messages of a
// compressing channel pass through one queue, which keeps them in order. The receiver decompresses
// a message as part of validating it, and therefore before acknowledging it.

import { decodeCbor, encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import {
  decodeMessage,
  encodeMessage,
  isMessageOrRequest,
} from '../../../protocol/core/channels/messages.ts'
import { LINK_MESSAGE_BYTES_MAX } from '../../../protocol/core/link/limits.ts'
import type { Via } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import { compress, decompress } from '../base/deflate.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { oncePer } from '../base/once-per.ts'
import { within } from '../base/within.ts'
import type { SchemaResult } from './messages.ts'
import type { OwnerSendOptions } from './owner.ts'

/** Smaller messages are sent as they are, because they rarely shrink. */
const COMPRESS_FROM_BYTES = 256
/**
 * Maximum size of one sender's messages that wait to be decompressed. Further ones are rejected. A
 * link's flow control stays below this limit, so it affects only a flood of unreliable messages.
 */
const BACKLOG_BYTES_MAX = 32 * MIB
/** Added to the size of each waiting message, to account for the memory of its bookkeeping. */
const BACKLOG_OVERHEAD_BYTES = 256

/** The part of a received message that decompression reads and changes. */
interface CompressedMessage {
  readonly endpoint: Endpoint
  value: unknown
  /** The bytes that count against the buffer limits if the message has to wait for a listener. */
  size: number
  isCompressed: boolean
}

/** The messages of one sender that wait to be decompressed, and their total size. */
interface Backlog {
  readonly queue: SerialQueue
  bytes: number
}

const getBacklog = oncePer((_sender: Endpoint): Backlog => ({ queue: new SerialQueue(), bytes: 0 }))

/**
 * Compresses a message, and passes it to `send`. The time that this takes counts towards the
 * timeout. Unreliable messages need no order, and skip the channel's queue.
 */
export async function sendCompressed(
  bytes: Uint8Array,
  options: OwnerSendOptions,
  queue: SerialQueue,
  send: (bytes: Uint8Array, options: OwnerSendOptions) => Promise<Via>,
): Promise<Via> {
  const { timeoutMs, signal, reliable } = options
  const deadlineMs = nowMs() + (timeoutMs ?? DEFAULT_TIMEOUT_MS)

  // The promise of the delivery is wrapped in an object, so that the queue does not wait for it.
  const compressAndStartSending = async (callSignal: AbortSignal) => {
    callSignal.throwIfAborted()
    const compressed = await compressMessage(bytes)
    callSignal.throwIfAborted()

    const remainingMs = Math.max(1, Math.ceil(deadlineMs - nowMs()))
    return { sending: send(compressed, { ...options, timeoutMs: remainingMs }) }
  }

  // `send` rejects by itself once its room or client has closed, so `closed` need never abort.
  const limits = { timeoutMs, signal, closed: new AbortController().signal }
  const { sending } = await within('send', limits, (callSignal) => {
    if (reliable === false) {
      return compressAndStartSending(callSignal)
    }

    return queue.run(() => compressAndStartSending(callSignal))
  })

  return sending
}

/** Returns the same bytes if the message is small, or if it does not shrink. */
async function compressMessage(bytes: Uint8Array): Promise<Uint8Array> {
  if (bytes.length < COMPRESS_FROM_BYTES) {
    return bytes
  }

  const message = decodeMessage(bytes)
  if (message === undefined || !isMessageOrRequest(message)) {
    return bytes
  }

  // Only the application's value is compressed. The rest of the message stays readable.
  const compressed = await compress(encodeCbor([message.value], 'message'))
  const hasShrunk = compressed !== undefined
  if (!hasShrunk) {
    return bytes
  }

  return encodeMessage(message.room, { ...message, value: compressed, isCompressed: true })
}

/**
 * Replaces the message's value with its decompressed form, and validates that. A failure is
 * returned as `{ issues }`, which is how a channel's schema rejects a message too.
 */
export async function decompressAndCheck(
  message: CompressedMessage,
  validate: (value: unknown) => SchemaResult | Promise<SchemaResult>,
): Promise<SchemaResult> {
  // If the channel's schema has changed, the validation for the old one may have come first.
  if (!message.isCompressed) {
    return validate(message.value)
  }

  const body = message.value
  if (!(body instanceof Uint8Array)) {
    return { issues: 'the compressed value does not consist of bytes' }
  }

  const backlog = getBacklog(message.endpoint)
  if (backlog.bytes > BACKLOG_BYTES_MAX) {
    return { issues: 'too many messages are waiting to be decompressed' }
  }

  try {
    await decompressInPlace(message, body, backlog)
  } catch (error) {
    return { issues: error }
  }

  return validate(message.value)
}

/**
 * A sender's messages are decompressed one at a time, which bounds the memory that it can claim.
 */
function decompressInPlace(
  message: CompressedMessage,
  body: Uint8Array,
  backlog: Backlog,
): Promise<void> {
  const cost = body.length + BACKLOG_OVERHEAD_BYTES
  backlog.bytes += cost

  return backlog.queue.run(async () => {
    const plain = await decompress(body, LINK_MESSAGE_BYTES_MAX).finally(() => {
      backlog.bytes -= cost
    })

    const [value] = decodeCbor(plain)
    message.value = value
    message.size = Math.max(message.size, plain.length)
    message.isCompressed = false
  })
}
