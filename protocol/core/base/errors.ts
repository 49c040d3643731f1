// Defines `WaypostError`, the only error class that applications need to handle. Its codes are
// stable across versions.
//
// Two kinds of failure do not use it: misuse of the API throws TypeError or RangeError, and an
// invalid message from a peer is dropped and counted (drops.ts).
//
// Features have no error classes of their own, so the details that they add to an error, such as
// mail's `messageId`, are optional fields of this class.

/**
 * The default advice for each error code. Errors about identities have theirs in
 * identity-errors.ts.
 */
export const HINTS = {
  aborted: 'Call again if you still need the result.',
  closed: 'Open it again, with a new client if that has closed too.',
  timeout: 'Try again, or allow more time with `timeoutMs`.',
  unsupported: 'Waypost needs Node 26 or newer, or a newer browser.',
  'version-mismatch': 'Update the package or the edge, whichever is older.',
  'edge-unreachable': 'Check the network connection and the address of the edge.',
  'not-allowed': "Check the user's token, and the access settings of the edge.",
  'room-full': 'Join another room, or raise ROOM_PEERS_MAX at the edge.',
  'rate-limited': 'Wait for `retryAfterMs`, and send less often.',
  quota: 'Try again later, or ask the operator of the edge to raise the quota.',
  'too-large': 'Send large data with `sendFile` or `open`.',
  'queue-full': 'Await each `send` before the next.',
  'peer-unreachable':
    'Try again when the peer is back. Only `waypost.channel()` waits, after `openMail(waypost)` and with `auth` or an `identity`.',
  declined: "Check the peer's listener for this channel.",
  'storage-failed':
    'Check that the disk has space and that storage is permitted. `cause` has the details.',
} as const

/**
 * Codes that only documents, streams and other features report. Each such error brings its own
 * hint, so that other pages do not download the text.
 */
type FeatureCode =
  | 'removed'
  | 'deleted'
  | 'discarded'
  | 'diverged'
  | 'invalid-url'
  | 'read-only'
  | 'damaged'
  | 'internal'
  | 'reset'
  | 'too-few-peers'
  | 'rejected'
  | 'checkpoint-mismatch'
  | 'mailbox-full'
  | 'not-found'
  | 'not-uploaded'
  | 'unsent-work'
  | 'unverified'

/** Codes for problems with an identity or a user. These errors bring their own hints too. */
type IdentityCode =
  | 'identity-locked'
  | 'identity-conflict'
  | 'too-many-devices'
  | 'key-changed'
  | 'signed-out'
  | 'misconfigured'

/**
 * The `code` of a `WaypostError`, such as `timeout` or `room-full`. docs/reference/errors.md gives
 * the cause and remedy of each one.
 */
export type ErrorCode = keyof typeof HINTS | IdentityCode | FeatureCode

/**
 * The `reason` of a `WaypostError` about an identity or a user. Causes that most applications
 * handle in the same way share one `code`. The `reason` tells them apart.
 */
export type ErrorReason =
  | 'device-removed'
  | 'identity-replaced'
  | 'identity-conflict'
  | 'identity-taken'
  | 'passphrase-missing'
  | 'wrong-passphrase'
  | 'secret-failed'
  | 'identity-unknown'
  | 'user-unknown'
  | 'identity-damaged'
  | 'backup-damaged'
  | 'storage-evicted'

/**
 * A failure that the application may want to handle. Branch on `code`, because the wording of the
 * message can change.
 *
 * @example
 * try {
 *   await waypost.room('lobby', { timeoutMs: 5_000 }).ready
 * } catch (error) {
 *   if (hasErrorCode(error, 'room-full')) waypost.room('lobby-2')
 *   else throw error
 * }
 */
export class WaypostError extends Error {
  /** @internal Lets the monitoring feature count errors by code. */
  declare static onError: ((code: ErrorCode) => void) | undefined
  override readonly name = 'WaypostError'

  // The fields below use `declare`, so that they add no code to the page.

  /** Identifies the kind of failure. */
  declare readonly code: ErrorCode
  /** The exact cause of an error about an identity or a user, such as `device-removed`. */
  declare readonly reason: ErrorReason | undefined
  /** Advice for the developer. `message` only says what happened, so it can be shown to users. */
  declare readonly hint: string
  /** How long to wait before trying again, if the edge specified a delay. */
  declare readonly retryAfterMs: number | undefined
  /** Set when sending mail times out. Later `receipt` events for that message carry this `id`. */
  declare readonly messageId?: string
  /** Set when a document cannot upload a file that waits on this device. It is that file's `id`. */
  declare readonly attachmentId?: string
  /**
   * Set when a call with a list in `to` fails. It has the recipients that failed, as you named
   * them, each with its own error. The call has succeeded for all others. `to.userId` is undefined
   * for a recipient that you named by its peer id.
   */
  declare readonly failures?: readonly {
    // A peer id, a peer, or a user. The `undefined` fields let callers read `to.id` and `to.userId`
    // without first checking which of the three it is.
    readonly to:
      | (string & { readonly id?: undefined; readonly userId?: undefined })
      | { readonly id: string; readonly userId?: string | undefined }
      | { readonly id?: undefined; readonly userId: string }
    readonly error: WaypostError
  }[]
  /**
   * Set when a proposal in an agreement is `rejected` or times out. It lists the members who
   * approved, refused, or have not answered.
   */
  declare readonly tally?: Readonly<Record<'yes' | 'no' | 'missing', readonly string[]>>

  constructor(
    code: ErrorCode,
    problem: string,
    options: {
      cause?: unknown
      reason?: ErrorReason | undefined
      retryAfterMs?: number
      hint?: string | undefined
    } = {},
  ) {
    // A `FeatureCode` or an `IdentityCode` has no default hint, so the caller must pass one.
    const { retryAfterMs, hint = HINTS[code as keyof typeof HINTS] } = options
    super(problem, options)

    // Consoles show the stack of an uncaught error, but not always its fields.
    if (hint) {
      this.stack += `\nHint: ${hint}`
    }

    WaypostError.onError?.(code)
    this.code = code
    this.hint = hint
    this.retryAfterMs = retryAfterMs
    this.reason = options.reason
  }
}

/**
 * The error for a message that was on its way when `reason` closed its room, topic or client. It is
 * always `closed`, because a code such as `not-allowed` promises that nothing was delivered.
 */
export function interruptedError(reason: WaypostError): WaypostError {
  return reason.code === 'closed'
    ? reason
    : new WaypostError('closed', reason.message, { cause: reason })
}

/**
 * Returns true if the value is a `WaypostError` with this code. TypeScript then knows its fields.
 *
 * @example
 * await waypost.signOut().catch((error) => {
 *   if (!hasErrorCode(error, 'unsent-work')) throw error
 *   console.log(error.message)
 * })
 */
export function hasErrorCode<Code extends ErrorCode>(
  error: unknown,
  code: Code,
): error is WaypostError & { readonly code: Code } {
  return error instanceof WaypostError && error.code === code
}

const LIMIT_CODES: readonly ErrorCode[] = ['quota', 'rate-limited', 'room-full']

/** Returns the error if it says that one of the edge's limits has been reached. */
export function asLimitError(error: unknown): WaypostError | undefined {
  return error instanceof WaypostError && LIMIT_CODES.includes(error.code) ? error : undefined
}

/** True for an outage or a limit, after which a later attempt may succeed. */
export function isTemporaryError(error: unknown): boolean {
  return hasErrorCode(error, 'edge-unreachable') || asLimitError(error) !== undefined
}
