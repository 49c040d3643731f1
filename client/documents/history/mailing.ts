// How a history hands a message to its mail channel, and which errors of that call are failures.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Channel } from '../../core/index.ts'

/**
 * `channel.send()` can time out although the mail feature has stored the message, and will send it
 * later. Only such an error has a `messageId`. This ignores it, and throws any other.
 */
export function ignoreIfSentLater(error: WaypostError): void {
  if (error.messageId === undefined) {
    throw error
  }
}

/** Without a `ttlMs`, the mail waits for as long as the channel's default allows. */
export function mailToUser(channel: Channel, content: unknown, userId: string, ttlMs?: number) {
  const to = { userId }
  return channel.send(content, ttlMs === undefined ? { to } : { to, ttlMs })
}
