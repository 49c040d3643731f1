// Sends this feature's frames to peers that may leave or fall silent at any time.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { Endpoint, FeatureHost } from '../core/index.ts'

type SendOptions = Parameters<FeatureHost['peers']['send']>[2]

/**
 * Resolves to false if the frame was not delivered. Losing a peer is normal here, but any other
 * failure, such as a full queue, is also counted in the client's status.
 */
export function trySend(
  host: FeatureHost,
  to: Endpoint,
  bytes: Uint8Array,
  options: SendOptions,
): Promise<boolean> {
  const onFailure = (error: unknown) => {
    if (!isPeerLost(error)) {
      host.report.failure('sending to a peer')(error)
    }

    return false
  }

  return host.peers.send(to, bytes, options).then(() => true, onFailure)
}

function isPeerLost(error: unknown): boolean {
  const code = error instanceof WaypostError ? error.code : undefined
  return code === 'peer-unreachable' || code === 'timeout'
}
