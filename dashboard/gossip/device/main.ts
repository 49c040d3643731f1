// The script of the device in which the Gossip page's peers run. It uses only Waypost's public API.

import { openTopic } from '../../../client/features/topics/index.ts'
import { createClient } from '../../../client/index.ts'
import { DeviceNetwork } from '../../playground/device/network.ts'

/** Starts a client with an identity of its own, and subscribes it to the topic. */
function subscribe(edge: string, topicName: string) {
  const waypost = createClient({ edge })
  const topic = openTopic<string>(waypost, topicName, { mesh: true })

  return { waypost, topic }
}

const device = { network: new DeviceNetwork(), subscribe }
export type Device = typeof device

Object.assign(window, { device })
