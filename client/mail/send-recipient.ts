// Interprets the recipient of a `send()` call for send-calls.ts: who is meant, and which of their
// connected tabs (*endpoints*) may be given the message.

import { SERVER_USER_ID } from '../../protocol/core/access/server-user.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { MessageSummary } from '../../protocol/mail/routing.ts'
import type { Endpoint } from '../core/index.ts'
import { parseRecipient, type RoutedMessage, type RouterPort } from '../core/internals.ts'
import type { RecipientName } from './send-order.ts'

/** Throws unless this is someone who can receive mail. */
export function toRecipientName(to: RoutedMessage['to']): RecipientName {
  const { id, userId } = parseRecipient(to)
  if (userId === SERVER_USER_ID) {
    throw new WaypostError('not-allowed', "the application's server receives no mail", {
      hint: 'Call your server over HTTP instead.',
    })
  }

  // `parseRecipient` has made sure that there is one of the two ids.
  return id === undefined ? { kind: 'user', id: userId as string } : { kind: 'peer', id }
}

/** Returns the tab that the application has named by its connection id, if it is connected. */
export function findNamedTab(channels: RouterPort, to: RoutedMessage['to']): Endpoint | undefined {
  const { connectionId } = parseRecipient(to)
  if (connectionId === undefined) {
    return undefined
  }

  const endpoint = channels.findEndpoint(to)
  return endpoint?.connectionId === connectionId ? endpoint : undefined
}

/**
 * Returns the recipient's connected endpoint, if there is one. For a message to a user, the
 * endpoint must also be logged in as that user, because a device that the user has removed still
 * has the user's peer id.
 */
export function findLoggedInEndpoint(
  channels: RouterPort,
  { to, userId }: MessageSummary,
): Endpoint | undefined {
  if (to === undefined) {
    return undefined
  }

  const endpoint = channels.findEndpoint(to)
  if (userId === undefined) {
    return endpoint
  }

  return endpoint?.access?.userId === userId ? endpoint : undefined
}
