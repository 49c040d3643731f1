// Answers each message of a peer with the same bytes.

import type { Waypost } from '../../client/core/api/types.ts'
import { hostOf } from '../../client/core/features/feature-registry.ts'

export function openEcho(waypost: Waypost): void {
  const host = hostOf(waypost, 'echo')
  host.onMessage((from, bytes) => void host.send(from, bytes).catch(() => {}))
}
