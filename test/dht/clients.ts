// Opens clients that use the DHT, and closes them when the test ends.

import { type Dht, openDht } from '../../client/dht/index.ts'
import type { ReadyWaypost } from '../../client/index.ts'
import { newRoom, openClient } from '../support/clients/clients.ts'
import type { NodeOptions } from '../support/clients/relay-client.ts'

export interface DhtPeer {
  readonly id: string
  readonly waypost: ReadyWaypost
  readonly dht: Dht
}

export async function openPeer(
  edge: string | readonly string[],
  options?: NodeOptions,
): Promise<DhtPeer> {
  const waypost = await openClient(edge, options)
  return { id: waypost.id, waypost, dht: await openDht(waypost).ready }
}

/** Opens `count` peers, and resolves when all of them are in the room. */
export async function openPeers(edge: string, count: number, room = newRoom()): Promise<DhtPeer[]> {
  const peers = await Promise.all(Array.from({ length: count }, () => openPeer(edge)))
  await Promise.all(peers.map(({ waypost }) => waypost.room(room).ready))
  return peers
}
