// The Durable Object classes of the DHT.

export { DhtShard } from './dht-shard.ts'
