// Opens the streams of features. This is not a method of the host, so that only features that open
// streams bring that code with them.

import type { Share } from '../../protocol/core/base/traffic.ts'
import type { Endpoint, PeerId } from '../core/base/endpoint.ts'
import { ClientStreams } from '../core/channels/client-streams.ts'
import type { WaypostStream } from '../core/streams/stream.ts'
import { getClient } from '../runtime/client.ts'
import { getPeering } from '../runtime/peering.ts'
import type { FeatureHost } from './feature-host.ts'
import { findRecipientLink, streamLabel, unreachableError } from './feature-peers.ts'
import { getFeatureName } from './feature-registry.ts'

/**
 * Opens a stream to the same feature on a peer, which receives it in `peers.onStream`. Throws if
 * the peer is unreachable.
 *
 * @example
 * await file.stream().pipeTo(openStream(host, peer).writable)
 */
export function openStream(
  host: FeatureHost,
  to: Endpoint | PeerId,
  share: Share = 'bulk',
): WaypostStream {
  const client = getClient(host.waypost)
  const feature = getFeatureName(host)
  const link = findRecipientLink(client, to, feature)
  if (link === undefined) {
    throw unreachableError(to)
  }

  const streams = getPeering(client).ensureStreams(ClientStreams)
  return Object.assign(streams.open(streamLabel(feature), link), { share })
}
