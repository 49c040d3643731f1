// The error that applications handle. Its codes are never renamed. Misuse throws TypeError or RangeError instead. Invalid messages of a
// peer are dropped and counted (drops.ts).

export const HINTS = {
  aborted: 'Call again if you need the result.',
  closed: 'Connect or join again.',
  timeout: 'Try again, or allow more time with `timeoutMs`.',
  unsupported: 'Waypost needs Node 22.13 or newer, or a newer browser.',
  'version-mismatch': 'Update the package or the edge, whichever is older.',
  'edge-unreachable': 'Check the network connection and the address of the edge.',
  'not-allowed': 'Ask the operator of the edge for access.',
  'wrong-password': 'Join with its `password`.',
  'room-full': 'Join another room, or raise ROOM_PEERS_MAX at the edge.',
  'rate-limited': 'Wait for `retryAfterMs`, and send less often.',
  quota: 'Try again after 00:00 UTC, or ask the operator of the edge to raise it.',
  'too-large': 'Send less at once, or use `sendFile` or `open`.',
  'queue-full': 'Await each `send` before the next.',
  'peer-unreachable': 'The peer is offline. With an `identity`, `waypost.channel` leaves it mail.',
} as const

/** Their hints are in client/core/identity/identity-manager.ts, because most pages keep no identity. */
export type IdentityErrorCode =
  | 'identity-unknown'
  | 'identity-taken'
  | 'identity-locked'
  | 'identity-damaged'
  | 'wrong-passphrase'
  | 'backup-damaged'

/** Their hints are in late-errors.ts, because a page that only chats has none of these failures. */
export type LateErrorCode =
  | 'declined'
  | 'reset'
  | 'mailbox-full'
  | 'not-found'
  | 'unverified'
  | 'storage-failed'
  | 'too-few-peers'

export type ErrorCode = keyof typeof HINTS | LateErrorCode | IdentityErrorCode

export class WaypostError extends Error {
  /** @internal Counts errors for the edge's figures. */
  declare static onError: ((code: ErrorCode) => void) | undefined
  override readonly name = 'WaypostError'
  readonly code: ErrorCode
  /** Says what to do. The message ends with it. */
  readonly hint: string
  readonly retryAfterMs: number | undefined
  /** Set when mail times out: the `id` that later `receipt` events for the message will have. */
  readonly messageId: string | undefined

  constructor(
    code: ErrorCode,
    problem: string,
    options: { cause?: unknown; retryAfterMs?: number; hint?: string; messageId?: string } = {},
  ) {
    const { retryAfterMs, hint = HINTS[code as keyof typeof HINTS] } = options
    super(`${problem}. ${hint}`, options)
    WaypostError.onError?.(code)
    this.code = code
    this.hint = hint
    this.retryAfterMs = retryAfterMs
    this.messageId = options.messageId
  }
}
