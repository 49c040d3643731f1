// Answers each message of a peer with the same bytes.

import type { Waypost } from '../../client/core/api.ts'
import { hostOf } from '../../client/core/host/feature-registry.ts'

export function openEcho(waypost: Waypost): void {
  const host = hostOf(waypost, 'echo')
  host.onMessage((from, bytes) => void host.send(from, bytes).catch(() => {}))
}
