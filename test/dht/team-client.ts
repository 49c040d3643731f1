// Adds the DHT to `team.sdk` in the simulator.

export { openBalancer, openDht } from '../../client/dht.ts'

declare global {
  interface TeamFeatures {
    readonly openBalancer: typeof import('../../client/dht.ts').openBalancer
    readonly openDht: typeof import('../../client/dht.ts').openDht
  }
}
