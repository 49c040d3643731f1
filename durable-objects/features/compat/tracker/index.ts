// Registers the WebTorrent tracker, without loading its code.

import type { ObjectFeature } from '../../../core/feature.ts'

export const tracker: ObjectFeature = {
  name: 'tracker',
  loadCompatServer: async () => (await import('./server.ts')).Tracker,
}
