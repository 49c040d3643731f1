// The public types that all hooks share.

import type { WaypostError } from '../../protocol/core/base/errors.ts'

/**
 * Usually a `WaypostError`. Invalid arguments are reported as a `TypeError` or `RangeError`, which
 * have no `code`.
 */
export type HookError = Error & Partial<Pick<WaypostError, 'code' | 'reason' | 'hint'>>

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
