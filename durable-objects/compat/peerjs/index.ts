// The Durable Object class that serves PeerJS clients.

export { PeerjsShard } from './peerjs-shard.ts'
