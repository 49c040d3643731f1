// Describes how a call has ended, as evidence for the verdict (protocol/core/edge/verdict.ts).

import { hash } from '../../../protocol/core/base/rendezvous-hash.ts'
import type { FailureCause, Outcome, Subject } from '../../../protocol/core/edge/verdict.ts'
import { getAddressOrPrefix, splitSubnet } from '../client-address.ts'

/** These bits of a hash tell a few callers apart, but identify nobody. */
const CALLER_MASK = 0xfff

/** Pass a `userId` only if it has been verified. Otherwise the caller is known by its address. */
export function identifyCaller(request: Request, userId?: string): number {
  return hash(userId ?? splitSubnet(getAddressOrPrefix(request) ?? '').range) & CALLER_MASK
}

/** Returns the outcome of a call that has just ended. Without a `failure`, it has succeeded. */
export function createOutcome(
  subject: Subject,
  method: string,
  failure?: { readonly cause: FailureCause; readonly caller?: number },
): Outcome {
  const atMs = Date.now()
  return { ...subject, method, atMs, ...(failure && { failure: { ...failure, sinceMs: atMs } }) }
}
