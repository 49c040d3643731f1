// Opens compute for several clients of a real edge.

import { expect } from 'vitest'
import { type Compute, openCompute } from '../../../client/features/compute/index.ts'
import { openRoom } from '../../support/clients/clients.ts'

/** Resolves once all peers know each other. None of them has a worker. */
export async function openGroup(edgeUrl: string, size: number) {
  const { name, clients, rooms } = await openRoom(edgeUrl, Array(size).fill({}))
  const all = await Promise.all(rooms.map((room) => openCompute(room).ready))
  for (const compute of all) {
    await expect.poll(() => compute.peers.length).toBe(size - 1)
  }

  return { name, clients, rooms, all: all as [Compute, Compute, ...Compute[]] }
}
