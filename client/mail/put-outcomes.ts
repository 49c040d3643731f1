// Translates the reasons why a message could not be stored in a mailbox into what the outbox should
// do: try again later, fetch the recipient's devices again, or give up.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { noMailbox } from '../../protocol/mail/outbox/failures.ts'
import type { PutOutcome } from '../../protocol/mail/outbox/types.ts'
import type { BundleResult } from './mailbox-access.ts'
import type { PutRefusal } from './mailbox-api.ts'

export const TRY_LATER: PutOutcome = { kind: 'requestFailed', retryAfterMs: 0 }

export function explainMissingPrekeys(
  result: Exclude<BundleResult, { kind: 'ready' }>,
  to: PeerId,
): PutOutcome {
  switch (result.kind) {
    case 'unavailable':
      return TRY_LATER
    case 'no-prekeys':
      // The device may have been removed. Only a put makes the edge check that our device list is
      // current, so we have the outbox fetch the list again.
      return { kind: 'devicesChanged' }
    case 'no-mailbox':
      return { kind: 'refused', failure: noMailbox(to) }
    case 'failed': {
      const { code, message, hint } = result.error
      return { kind: 'refused', failure: { code, message, hint } }
    }
  }
}

export function explainRefusal(refusal: PutRefusal, to: PeerId): PutOutcome {
  const { reason, retryAfterMs, problem } = refusal

  switch (reason) {
    case 'unreachable':
    case 'failed':
      return { kind: 'requestFailed', retryAfterMs }
    case 'rate-limited':
    case 'stale-proof-of-work':
      return { kind: 'rateLimited', retryAfterMs }
    case 'devices-changed':
      return { kind: 'devicesChanged' }
    case 'no-such-mailbox':
      return { kind: 'refused', failure: noMailbox(to) }
    case 'over-quota': {
      const message = `the peer's mailbox is full for messages of this priority (${to})`
      const hint = 'Try again after the peer has come online and read its mail.'
      return { kind: 'refused', failure: { code: 'mailbox-full', message, hint } }
    }
    case 'quota': {
      const message = `the edge cannot store the message, because a quota is used up (${to})`
      return { kind: 'refused', failure: { code: 'quota', message } }
    }
    case 'denied': {
      const message = `the edge denies this client access to the mailbox of ${to} (${problem})`
      return { kind: 'refused', failure: { code: 'not-allowed', message } }
    }
    default: {
      const message = `the peer's mailbox refuses messages from this client (${to}: ${reason})`
      return { kind: 'refused', failure: { code: 'not-allowed', message } }
    }
  }
}
