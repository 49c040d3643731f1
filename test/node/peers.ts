// Opens Node peers in the test's own process. Each is closed when its test ends.

import { expect, onTestFinished } from 'vitest'
import type { Waypost } from '../../client/index.ts'
import { connect, type NodeOptions, nodeStatus, type Transport } from '../../client/node.ts'

/** An address at which nothing listens. */
export const NO_EDGE = 'http://127.0.0.1:9'

export async function openNode(edge: string, options: NodeOptions = {}): Promise<Waypost> {
  const waypost = await connect(edge, { iceServers: [], ...options })
  onTestFinished(() => waypost.close())
  return waypost
}

export const transportsOf = (waypost: Waypost) =>
  nodeStatus(waypost).connections.map(({ transport }) => transport)

/** Resolves when each client has exactly one link, and that link uses the given transport. */
export async function areDirect(
  transport: Transport,
  ...clients: readonly Waypost[]
): Promise<void> {
  for (const waypost of clients) {
    const state = () => [waypost.status().links.map(({ via }) => via), transportsOf(waypost)]
    await expect.poll(state, { timeout: 60_000 }).toEqual([['direct'], [transport]])
  }
}

export const addressOf = (waypost: Waypost) => `127.0.0.1:${nodeStatus(waypost).port}`

/** Sends a request on one of the client's channels, and resolves to the route that it took. */
export async function viaBetween(from: Waypost, to: Waypost): Promise<unknown> {
  const stop = to.channel('via').on('message', (_, { via }) => via)
  return from
    .channel('via')
    .request('?', { to: to.id })
    .finally(() => stop())
}
