// Explains why private routes cannot carry a message.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  HOPS_MIN,
  hopsIn,
  LAYERS,
  takeCensus,
} from '../../../protocol/experimental/private/directory.ts'
import { LAYER_HOPS_MIN, USERS_MIN } from '../../../protocol/experimental/private/limits.ts'
import type { Directory } from './directory.ts'

/** Returns what the network lacks according to the directory, or undefined if all is well. */
export function findObstacle(
  directory: Directory,
  trustedHops: readonly PeerId[],
): WaypostError | undefined {
  if (!directory.isFresh) {
    return new WaypostError('edge-unreachable', 'the edge is not returning the list of hops')
  }

  const listed = directory.usableHops()
  const { hops, users, isEnough } = takeCensus(listed)

  if (!isEnough) {
    const problem = `Private routes need ${HOPS_MIN} hops and ${USERS_MIN} users, but the network has ${hops} and ${users}`
    const layerSizes = LAYERS.map((layer) => `${hopsIn(listed, layer).length} ${layer}`).join(', ')
    const hint =
      hops < HOPS_MIN
        ? `Run \`npx waypost peer <edge> --hop\` on computers that stay online. Each layer needs ${LAYER_HOPS_MIN} hops (now: ${layerSizes}).`
        : 'Open the routes when your app starts, so that everyone who is online counts as a user.'

    return new WaypostError('too-few-peers', problem, { hint })
  }

  const hasTrustedEntryHop = hopsIn(listed, 'entry').some(({ id }) => trustedHops.includes(id))
  if (trustedHops.length > 0 && !hasTrustedEntryHop) {
    const hint = "Start one of them with `hop: 'entry'`."
    return new WaypostError('too-few-peers', 'none of `trustedHops` is an entry hop', { hint })
  }

  return undefined
}

/** `method` names the call that has timed out. */
export function noResponseError(method: string): WaypostError {
  const problem = `${method}: no response arrived in time; the message may still arrive`
  const hint = 'Try again with a longer `timeoutMs`, or ask the peer for a new address.'
  return new WaypostError('timeout', problem, { hint })
}
