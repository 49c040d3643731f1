// The names under which the Network page shows peers and rooms.

import { GROUP_PREFIX } from '../../protocol/core/room/origin.ts'
import { shortId } from '../format.ts'
import { sanitize } from '../untrusted-text.ts'
import type { TopologyPeer } from './responses.ts'

const USER_CHARS_MAX = 24

export const peerLabel = (peer: TopologyPeer | undefined): string =>
  sanitize(peer?.userId ?? '', USER_CHARS_MAX) || shortId(peer?.id ?? '')

/** The name of a topic's group is a hash, so only its last characters are shown. */
export const roomLabel = (name: string, charsMax: number): string =>
  sanitize(name.startsWith(GROUP_PREFIX) ? `topic mesh ${shortId(name)}` : name, charsMax)
