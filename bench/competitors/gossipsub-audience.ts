// The gossipsub subscribers of ../subscribers.ts. They all run in the benchmark's process.

import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import type { Socket } from 'node:net'
import type { Audience } from '../audience.ts'
import { createSubscriber, TOPIC } from './topic-gossipsub.ts'

/**
 * Gossipsub does not find peers by itself. Each node dials at these distances on a ring, which
 * gives it the six neighbours that gossipsub aims for.
 */
const DISTANCES = [1, 4, 11]

export async function openAudience(stack: AsyncDisposableStack, size: number): Promise<Audience> {
  const listen = ['/ip4/127.0.0.1/tcp/0/ws']
  const nodes = await Promise.all(Array.from({ length: size }, () => createSubscriber(listen)))
  const addresses = nodes.flatMap((node) => node.getMultiaddrs()).join()

  const sockets: Socket[] = []
  const onSocket = (message: unknown) => {
    const { socket } = message as { socket: Socket }
    if (addresses.includes(`/tcp/${socket.localPort}/`)) {
      sockets.push(socket)
    }
  }
  subscribe('net.server.socket', onSocket)

  stack.defer(async () => {
    unsubscribe('net.server.socket', onSocket)
    await Promise.all(nodes.map((node) => node.stop()))
  })

  const timesMs: number[] = []
  for (const [index, node] of nodes.entries()) {
    node.services.pubsub.addEventListener('message', ({ detail }) => {
      timesMs.push(performance.now() - Number(Buffer.from(detail.data).toString()))
    })

    for (const distance of DISTANCES) {
      await node.dial(nodes[(index + distance) % size]!.getMultiaddrs())
    }
  }

  return {
    async publish(length) {
      const message = Buffer.from(String(performance.now()).padEnd(length))
      await nodes[0]!.services.pubsub.publish(TOPIC, message)
    },
    takeDeliveryTimesMs: async () => timesMs.splice(0),
    async count() {
      const bytes = sockets.reduce((sum, each) => sum + each.bytesRead + each.bytesWritten, 0)
      const open = nodes.flatMap((node) => node.getConnections()).length

      return { bytes, framedBytes: bytes, open, created: 2 * sockets.length }
    },
  }
}
