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
  hasContent,
} from '../../../protocol/core/channels/messages.ts'
import { LINK_MESSAGE_BYTES_MAX } from '../../../protocol/core/link/limits.ts'
import type { Via } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import { compress, decompress } from '../base/deflate.ts'
import { oncePer } from '../base/once-per.ts'
import { within } from '../base/within.ts'
import type { ChannelOwner, ReceivedMessage } from './messages.ts'

/** Smaller messages are sent as they are, because they rarely shrink. */
const PLAIN_BYTES_MIN = 256
/**
 * Maximum size of one sender's messages that wait to be decompressed. Further ones are rejected. A
 * link's flow control stays below this limit, so it affects only a flood of unreliable messages.
 */
const BACKLOG_BYTES_MAX = 32 * MIB
/** Added to the size of each waiting message, to account for the memory of its bookkeeping. */
const BACKLOG_OVERHEAD_BYTES = 256

/**
 * Returns the queue that belongs to an object: a channel when we send, and the remote endpoint when
 * we receive. `bytes` counts the received messages that are waiting in it.
 */
const getQueue = oncePer(() => ({ tasks: new SerialQueue(), bytes: 0 }))

/**
 * Like `owner.send`, but compresses the message first. The time that this takes counts towards the
 * timeout.
 */
export async function sendCompressed(
  owner: ChannelOwner,
  channel: object,
  ...[bytes, options, ...rest]: Parameters<ChannelOwner['send']>
): Promise<Via> {
  const { timeoutMs, signal, reliable } = options
  const deadlineMs = nowMs() + (timeoutMs ?? DEFAULT_TIMEOUT_MS)

  // Reliable messages share their channel's queue, which keeps them in order. Unreliable ones need
  // no order, so each uses a new object as its key and gets a queue of its own.
  const queueKey = reliable === false ? {} : channel
  const queue = getQueue(queueKey)

  // `within` requires a signal that reports closing. We need none, because `owner.send` rejects by
  // itself once the room or the client has closed.
  const neverAborted = new AbortController().signal
  const limits = { timeoutMs, signal, closed: neverAborted }

  // `within` enforces the timeout and the signal until the message is handed to `owner.send`.
  return within('send', limits, async (callSignal) => {
    return queue.tasks.run(async () => {
      // The call may time out or be aborted both while it is queued and during compression.
      const compressed = callSignal.aborted ? bytes : await compressMessage(bytes)
      callSignal.throwIfAborted()

      const remainingMs = Math.max(1, Math.ceil(deadlineMs - nowMs()))

      // The queue waits for a promise that its task returns. We wrap this one in an object, so that
      // the next message does not have to wait until this one has been delivered.
      return { sending: owner.send(compressed, { ...options, timeoutMs: remainingMs }, ...rest) }
    })
  }).then(({ sending }) => sending)
}

/** Returns the same bytes if the message is small, or if it does not shrink. */
async function compressMessage(bytes: Uint8Array): Promise<Uint8Array> {
  const isSmall = bytes.length < PLAIN_BYTES_MIN
  const message = isSmall ? undefined : decodeMessage(bytes)
  if (message === undefined || !hasContent(message)) {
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
export async function validateCompressed<Result>(
  message: ReceivedMessage<ContentMessage>,
  validate: (value: unknown) => Result,
) {
  const body = message.value
  const queue = getQueue(message.endpoint)
  if (!(body instanceof Uint8Array) || queue.bytes > BACKLOG_BYTES_MAX) {
    return { issues: true }
  }

  const cost = body.length + BACKLOG_OVERHEAD_BYTES
  queue.bytes += cost

  const decompressing = queue.tasks.run(async () => {
    const plain = await decompress(body, LINK_MESSAGE_BYTES_MAX).finally(() => {
      queue.bytes -= cost
    })

    // From now on, the message occupies memory in its decompressed form. Update its size, which is
    // what counts against the buffer limits if it has to wait for a listener.
    Object.assign(message, { size: Math.max(message.size, plain.length) })
    return decodeCbor(plain)
  })

  return decompressing.then(
    ([value]) => validate(value),
    (error) => ({ issues: error }),
  )
}
