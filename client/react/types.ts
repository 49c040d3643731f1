// The public types that all hooks share.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Handle } from '../core/index.ts'

/** A value, the promise of one, or undefined for "not yet". */
export type Pending<Value> = Value | Promise<Value> | undefined

/**
 * Usually a `WaypostError`. Invalid arguments are reported as a `TypeError` or `RangeError`, which
 * have no `code`.
 */
export type HookError = Error & Partial<Pick<WaypostError, 'code' | 'reason' | 'hint'>>

/** The second result of every hook that opens something. */
export interface HandleStatus {
  /**
   * It is `connecting` until the handle is open, which includes the time between attempts, and
   * `closed` after a permanent failure.
   */
  readonly state: Handle['state']
  /**
   * Why the handle is closed. In the other states, this is the latest temporary failure, and the
   * hook is still trying.
   */
  readonly error: HookError | undefined
  /**
   * Opens the handle again, for example after a login. After `not-allowed` or `removed`, the hook
   * does that by itself once it finds that the user has access again.
   */
  retry(): void
}

/** The second result of the hooks that return a list. */
export interface ListStatus {
  /**
   * Why the list may be out of date. The hook keeps the previous list, and retries if the failure
   * is temporary.
   */
  readonly error: HookError | undefined
  /** Loads the list again. */
  refresh(): void
}
