// Adds the DHT to the global `sdk` of test pages.

import { openDht } from '../../client/dht/index.ts'

declare global {
  interface PageFeatures {
    readonly openDht: typeof openDht
  }
}

export { openDht }
