// Registers the y-websocket server, without loading its code.

import type { ObjectFeature } from '../../../core/feature.ts'

export const yWebsocket: ObjectFeature = {
  name: 'y-websocket',
  loadCompatServer: async () => (await import('./server.ts')).YWebsocketRoom,
}
