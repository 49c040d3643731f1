// Registers the PeerJS server, without loading its code.

import type { ObjectFeature } from '../../../core/feature.ts'

export const peerjs: ObjectFeature = {
  name: 'peerjs',
  loadCompatServer: async () => (await import('./server.ts')).PeerjsShard,
}
