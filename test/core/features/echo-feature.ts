// Answers each message from a peer with the same bytes.

import { hostOf, type Waypost } from '../../../client/core/index.ts'

export function openEcho(waypost: Waypost): void {
  const host = hostOf(waypost, 'echo')
  host.onMessage((from, bytes) => void host.send(from, bytes).catch(host.reportFailure('echoing')))
}
