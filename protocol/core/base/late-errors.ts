// Failures of streams, files, requests, storage, mail and the DHT, and what to do about each. Their code loads after the first message.

import { type ErrorCode, type LateErrorCode, WaypostError } from './errors.ts'

export const LATE_HINTS: Readonly<Record<LateErrorCode, string>> = {
  declined: 'The peer does not want it, or could not answer.',
  reset: 'The peer ended the stream. `cause` is its code.',
  'mailbox-full': 'Try again when the peer has been online.',
  'not-found': 'No peer provides it now. Try again later.',
  'storage-failed': 'Is the disk full, or storage forbidden? `cause` says more.',
  'too-few-peers': 'Set `hop: true` on computers that stay on.',
  unverified: 'Someone sent false data. Ask another peer.',
}

/** Also takes the other codes, for code that reports failures of both kinds. */
export function lateError(
  code: ErrorCode,
  problem: string,
  options: { readonly cause?: unknown } = {},
): WaypostError {
  const hint = LATE_HINTS[code as LateErrorCode]
  return new WaypostError(code, problem, hint === undefined ? options : { ...options, hint })
}
