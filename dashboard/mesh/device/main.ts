// The script of the device in which the peers of the Gossip and DHT pages run. They use only
// Waypost's public API.

import { type Dht, openDht } from '../../../client/dht/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { createClient } from '../../../client/index.ts'
import { locate } from '../../dht/locate.ts'
import { DeviceNetwork } from '../../playground/device/network.ts'

/** Starts a client with an identity of its own, and subscribes it to the topic. */
function subscribe(edge: string, topicName: string) {
  const waypost = createClient({ edge })
  const topic = openTopic<string>(waypost, topicName, { mesh: true })

  return { waypost, topic }
}

/** Starts such a client. It becomes a node of the DHT's mesh with its first call of `dht`. */
function startNode(edge: string) {
  const waypost = createClient({ edge })
  let dht: Dht | undefined

  return {
    waypost,
    dht: () => (dht ??= openDht(waypost, { mesh: true })),
    locate: (name: string) => locate(waypost.id as string, name),
  }
}

const device = { network: new DeviceNetwork(), subscribe, startNode }
export type Device = typeof device

Object.assign(window, { device })
