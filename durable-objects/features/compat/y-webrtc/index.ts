// Registers y-webrtc's signaling server, without loading its code.

import type { ObjectFeature } from '../../../core/feature.ts'

export const yWebrtc: ObjectFeature = {
  name: 'y-webrtc',
  loadCompatServer: async () => (await import('./server.ts')).YWebrtcHub,
}
