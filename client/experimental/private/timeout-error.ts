// A call on private routes can time out for several reasons. This file finds the likeliest one.
// *Hops* are the peers that forward private messages, and the edge lists them in its directory.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { HOPS_MIN, takeCensus } from '../../../protocol/experimental/private/directory.ts'
import { USERS_MIN } from '../../../protocol/experimental/private/limits.ts'
import type { Directory } from './directory.ts'

interface Circumstances {
  readonly directory: Directory
  /** True if the application allows only certain first hops, and none of them is available. */
  readonly lacksTrustedEntryHop: boolean
}

/** `method` names the call that has timed out. */
export function explainTimeout(
  method: string,
  { directory, lacksTrustedEntryHop }: Circumstances,
): WaypostError {
  const { hops, users, isEnough } = takeCensus(directory.usableHops())

  if (!directory.isFresh) {
    const problem = `${method}: the edge is not returning the list of hops`
    return new WaypostError('edge-unreachable', problem)
  }

  if (!isEnough) {
    const problem = `Private routes need ${HOPS_MIN} hops and ${USERS_MIN} users, but the network has ${hops} and ${users}`
    const hint = 'Set `hop: true` on computers that stay online.'
    return new WaypostError('too-few-peers', problem, { hint })
  }

  if (lacksTrustedEntryHop) {
    const problem = `${method}: none of \`trustedHops\` is currently an entry hop`
    const hint = "Start one of them with `hop: 'entry'`."
    return new WaypostError('too-few-peers', problem, { hint })
  }

  const problem = `${method}: no response arrived in time; the message may still arrive`
  const hint = 'Try again with a longer `timeoutMs`, or ask the peer for a new address.'
  return new WaypostError('timeout', problem, { hint })
}
