// The `compress` option of channels. This module is loaded when the first such message is sent or
// received.
//
// Each message is compressed on its own, before encryption, so it can take any path, and its length
// reveals nothing about other messages. Compression is asynchronous, so all messages of a
// compressing channel pass through one queue, which keeps them in order. The receiver decompresses
// a message as part of validating it, and therefore before acknowledging it.

import { decodeCbor, encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import {
  type ContentMessage,
  decodeMessage,
  encodeMessage,
  isMessageOrRequest,
} from '../../../protocol/core/channels/messages.ts'
import { LINK_MESSAGE_BYTES_MAX } from '../../../protocol/core/link/limits.ts'
import type { Via } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import { compress, decompress } from '../base/deflate.ts'
import { oncePer } from '../base/once-per.ts'
import { within } from '../base/within.ts'
import type { ReceivedMessage } from './messages.ts'
import type { OwnerSendOptions } from './owner.ts'
import type { SchemaResult } from './run-schema.ts'

/** Smaller messages are sent as they are, because they rarely shrink. */
const COMPRESS_FROM_BYTES = 256
/**
 * Maximum size of one sender's messages that wait to be decompressed. Further ones are rejected. A
 * link's flow control stays below this limit, so it affects only a flood of unreliable messages.
 */
const BACKLOG_BYTES_MAX = 32 * MIB
/** Added to the size of each waiting message, to account for the memory of its bookkeeping. */
const BACKLOG_OVERHEAD_BYTES = 256

/** The messages of one sender that wait to be decompressed, and their total size. */
const backlogOf = oncePer((_sender: object) => ({ queue: new SerialQueue(), bytes: 0 }))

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

  const compressAndStartSending = async (callSignal: AbortSignal) => {
    callSignal.throwIfAborted()
    const compressed = await compressMessage(bytes)
    callSignal.throwIfAborted()

    // The promise is wrapped in an object, so that the queue does not wait for the delivery.
    const remainingMs = Math.max(1, Math.ceil(deadlineMs - nowMs()))
    return { sending: send(compressed, { ...options, timeoutMs: remainingMs }) }
  }

  // `send` rejects by itself once its room or client has closed, so `closed` need never abort.
  const limits = { timeoutMs, signal, closed: new AbortController().signal }
  const { sending } = await within('send', limits, (callSignal) => {
    const task = () => compressAndStartSending(callSignal)
    return reliable === false ? task() : queue.run(task)
  })

  return sending
}

/** Returns the same bytes if the message is small, or if it does not shrink. */
async function compressMessage(bytes: Uint8Array): Promise<Uint8Array> {
  const isSmall = bytes.length < COMPRESS_FROM_BYTES
  const message = isSmall ? undefined : decodeMessage(bytes)
  if (message === undefined || !isMessageOrRequest(message)) {
    return bytes
  }

  // Only the application's value is compressed. The rest of the message stays readable.
  const value = await compress(encodeCbor([message.value], 'message'))
  return value ? encodeMessage(message.room, { ...message, value, isCompressed: true }) : bytes
}

/**
 * Decompresses and validates a message. A sender's messages are decompressed one at a time, which
 * bounds the memory that it can claim. A failure is returned as `{ issues }`, which is how a
 * channel's schema rejects a message too.
 */
export async function validateCompressed(
  message: ReceivedMessage<ContentMessage>,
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

  const backlog = backlogOf(message.endpoint)
  if (backlog.bytes > BACKLOG_BYTES_MAX) {
    return { issues: 'too many messages are waiting to be decompressed' }
  }

  const cost = body.length + BACKLOG_OVERHEAD_BYTES
  backlog.bytes += cost

  const decompressing = backlog.queue.run(async () => {
    const plain = await decompress(body, LINK_MESSAGE_BYTES_MAX).finally(() => {
      backlog.bytes -= cost
    })

    // From now on, the message occupies memory in its decompressed form. Its new size is what
    // counts against the buffer limits if it has to wait for a listener.
    const [value] = decodeCbor(plain)
    const size = Math.max(message.size, plain.length)
    Object.assign(message, { value, size, isCompressed: false })

    return value
  })

  return decompressing.then(validate, (error) => ({ issues: error }))
}
