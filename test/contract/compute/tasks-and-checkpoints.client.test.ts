// Tests which results of a task count, and how long a checkpoint can be loaded.

import { Worker } from 'node:worker_threads'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { openDht } from '../../../client/dht.ts'
import { openCompute } from '../../../client/features/compute/index.ts'
import { codeOf, openClient, openRoom } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { openGroup } from './group.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

const group = (size: number) => openGroup(edge.url, size)

/** The first client has no worker. The others get one that is honest, or that lies. */
async function openWorkers(...kinds: ('honest' | 'liar')[]) {
  const { clients, rooms } = await openRoom(edge.url, Array(1 + kinds.length).fill({}))
  const script = new URL('../../features/compute/tasks.ts', import.meta.url)

  for (const [index, kind] of kinds.entries()) {
    const worker = () => new Worker(script, { execArgv: [], env: { WORKER_NAME: kind } })
    await openCompute(rooms[index + 1]!, { worker, workers: 1 }).ready
  }

  const owner = await openCompute(rooms[0]!).ready
  await expect.poll(() => owner.peers.length).toBe(kinds.length)
  return { owner, clients }
}

it('returns no result that only one of two peers has computed', async () => {
  const { owner } = await openWorkers('honest', 'liar')
  expect(await codeOf(owner.map([[3, 0]], 'square'))).toBe('unverified')
})

it('returns all results in order, although a peer leaves with its tasks', async () => {
  const { owner, clients } = await openWorkers('honest', 'honest', 'honest')
  const numbers = Array.from({ length: 20 }, (_, number) => number)
  const firstResult = Promise.withResolvers<void>()

  const squares = owner.map(
    numbers.map((number) => [number, 20]),
    'square',
    { onProgress: (fraction) => fraction > 0 && firstResult.resolve() },
  )
  await firstResult.promise
  await clients[1]!.close()

  expect(await squares).toEqual(numbers.map((number) => number * number))
})

it('loads a checkpoint after the peer that saved it has left, but not once all holders are offline', async () => {
  const { name, all, clients } = await group(2)
  const weights = Float32Array.from({ length: 100_000 }, Math.random)
  const [large, small] = [await all[0].save(weights), await all[0].save([1, 2])]
  await clients[0]!.close()
  const late = await openCompute(await (await openClient(edge.url)).room(name).ready).ready
  expect(Buffer.from((await late.load(large)).buffer).equals(Buffer.from(weights.buffer))).toBe(
    true,
  )
  await clients[1]!.close()
  await expect.poll(() => late.peers.length).toBe(0)
  expect(await codeOf(late.load(large))).toBe('not-found')
  expect([...(await late.load(small))]).toEqual([1, 2])
})

it('replicates a checkpoint to three other peers before save resolves', async () => {
  const { all, clients } = await group(5)
  const cid = await all[0].save(Float32Array.from({ length: 20_000 }, Math.random))
  expect(await (await openDht(clients[0]!).ready).providers(cid)).toHaveLength(4)
})
