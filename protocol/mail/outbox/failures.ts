// The failures with which the outbox gives up a message, as the application sees them.

import type { PeerId } from '../../core/identity/peer-id.ts'
import type { Failure } from './types.ts'

export const EXPIRED: Failure = {
  code: 'timeout',
  message: 'the message expired (`ttlMs`) before the peer or its mailbox could be reached',
}

/** An acknowledgement does not say why the recipient has refused a message. */
export const REFUSED: Failure = {
  code: 'declined',
  message: "the recipient refused the message, for example because of the channel's schema",
}

export function noMailbox(peer: PeerId): Failure {
  return {
    code: 'peer-unreachable',
    message: `the peer is in no room with this client, and has no mailbox (${peer})`,
  }
}

export function signedOut(peer: PeerId): Failure {
  return {
    code: 'peer-unreachable',
    message: `all devices of ${peer} have signed out or been removed`,
    hint: 'The message was not sent. To let it wait at the edge, send it with `keepForNextLogin: true`.',
  }
}
