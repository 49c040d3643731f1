// Runs a network of kad-dht servers in this process. Each is reached through a proxy with a delay.

import { multiaddr } from '@multiformats/multiaddr'
import { createKadNode, toKadKey } from './kad-node.ts'

/** Returns the port of a proxy for this port. */
type Route = (port: number) => Promise<number>

/** Each node first dials those that are this far ahead of it in a ring. */
const FIRST_HOPS = [1, 4, 11]

const addressOf = (port: number) => `/ip4/127.0.0.1/tcp/${port}/ws`

async function startServer(stack: AsyncDisposableStack, route: Route) {
  let proxyPort: number | undefined
  const node = await createKadNode({
    listen: [addressOf(0)],
    announceFilter: (own) => (proxyPort === undefined ? own : [multiaddr(addressOf(proxyPort))]),
  })
  stack.defer(async () => node.stop())

  const [, port] = /tcp\/(\d+)/.exec(String(node.getMultiaddrs()[0]))!
  proxyPort = await route(Number(port))
  return node
}

export async function startKadNetwork(stack: AsyncDisposableStack, size: number, route: Route) {
  const nodes = await Promise.all(Array.from({ length: size }, () => startServer(stack, route)))
  for (const [index, node] of nodes.entries()) {
    await Promise.all(
      FIRST_HOPS.map((hop) => node.dial(nodes[(index + hop) % size]!.getMultiaddrs())),
    )
  }

  return {
    pickAddress: () => String(nodes[Math.floor(Math.random() * size)]!.getMultiaddrs()[0]),

    async put(value: Uint8Array): Promise<string> {
      const key = crypto.randomUUID()
      for await (const _event of nodes[0]!.services.dht.put(toKadKey(key), value)) {
        // The query advances only while its events are read.
      }

      return key
    },
  }
}
