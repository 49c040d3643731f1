// Answers each message from a peer with the same bytes.

import { getFeatureHost, type Waypost } from '../../../client/core/index.ts'

export function openEcho(waypost: Waypost): void {
  const { peers, report } = getFeatureHost(waypost, 'echo')

  peers.onMessage((from, bytes) => {
    peers.send(from, bytes).catch(report.failure('echoing'))
  })
}
