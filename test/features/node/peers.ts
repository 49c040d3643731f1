// Opens Node peers in the test's own process. Each is closed when its test ends.

import { expect, onTestFinished } from 'vitest'
import type { ReadyWaypost } from '../../../client/index.ts'
import { nodeStatus, type Transport } from '../../../client/node.ts'
import { connectInNode, type NodeOptions } from '../../support/clients/node-client.ts'

/** An address at which nothing listens. */
export const NO_EDGE = 'http://127.0.0.1:9'

export async function openNode(edge: string, options: NodeOptions = {}): Promise<ReadyWaypost> {
  const waypost = await connectInNode(edge, { iceServers: [], ...options })
  onTestFinished(() => waypost.close())
  return waypost
}

export const transportsOf = (waypost: ReadyWaypost) =>
  nodeStatus(waypost).connections.map(({ transport }) => transport)

/** Resolves when each client has exactly one link, and that link uses the given transport. */
export async function areDirect(
  transport: Transport,
  ...clients: readonly ReadyWaypost[]
): Promise<void> {
  for (const waypost of clients) {
    const state = () => [waypost.status().links.map(({ via }) => via), transportsOf(waypost)]
    await expect.poll(state, { timeout: 60_000 }).toEqual([['direct'], [transport]])
  }
}

export const addressOf = (waypost: ReadyWaypost) => `127.0.0.1:${nodeStatus(waypost).port}`

/** Sends a request on one of the client's channels, and resolves to the route that it took. */
export async function viaBetween(from: ReadyWaypost, to: ReadyWaypost): Promise<unknown> {
  const stop = to.channel('via').on('message', (_, { via }) => via)
  return from
    .channel('via')
    .request('?', { to: to.id })
    .finally(() => stop())
}
