// Tests `waypost/compute` in Node against a real edge: arguments, workers, the limits of
// checkpoints, and malicious members. test/contract/compute has the tests of the guarantee.

import { Worker } from 'node:worker_threads'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import type { PeerId } from '../../../client/core/base/endpoint.ts'
import { openDht } from '../../../client/dht/index.ts'
import { openCompute } from '../../../client/features/compute/index.ts'
import { yieldToReliableMessages } from '../../../client/features/connections/index.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { openStream } from '../../../client/host/open-stream.ts'
import { Writer } from '../../../protocol/core/base/formats/bytes.ts'
import { encodeFrame } from '../../../protocol/features/compute/frames.ts'
import { openGroup } from '../../contract/compute/group.ts'
import { codeOf, newRoom, openClient, openRoom } from '../../support/clients/clients.ts'
import type { Report } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

const group = (size: number) => openGroup(edge.url, size)

it('weights the mean by examples and refuses a vector of another length, even if one peer closes right after its result', async () => {
  const { all } = await group(3)
  const vectors = [[1, 10], [4, 40], [7]]
  const means = all.map(async (compute, i) => {
    const mean = await compute.average(vectors[i]!, { examples: i + 1 })
    if (i === 0) {
      await compute.close()
    }

    return [...mean]
  })

  await expect(means.pop()).rejects.toThrow('length 1, but those of the other peers have length 2')
  const mean = [expect.closeTo(3), expect.closeTo(30)]
  expect(await Promise.all(means)).toEqual([mean, mean])
  await expect.poll(() => all[1].peers.length).toBe(1)
})

it("returns the caller's vector when it has no peers, and rejects once the room has closed", async () => {
  const { all, rooms } = await group(1)
  expect([...(await all[0].average([0.1, 1e6]))]).toEqual([Math.fround(0.1), 1e6])
  await rooms[0]!.close()
  expect(await codeOf(all[0].average([1]))).toBe('closed')
})

it('rejects an average whose result cannot be hashed, and computes the next one', async () => {
  const { all, clients } = await group(1)
  const vector = new Float32Array(777)
  const { hash } = getFeatureHost(clients[0]!, 'compute').suite
  const { sha256 } = hash
  const spy = vi.spyOn(hash, 'sha256').mockImplementation((...parts: Uint8Array[]) => {
    const isResult = parts[0]?.length === vector.byteLength
    return isResult ? Promise.reject(new Error('out of memory')) : sha256(...parts)
  })
  onTestFinished(() => spy.mockRestore())

  await expect(all[0].average(vector, { timeoutMs: 20_000 })).rejects.toThrow('out of memory')

  spy.mockRestore()
  expect(await all[0].average(vector)).toEqual(vector)
})

it('runs tasks in worker threads, replaces a thread that exits or is stopped, and ends all threads with the client', async () => {
  const { clients, rooms } = await openRoom(edge.url, [{}, {}])
  const threads: Worker[] = []
  const worker = () => {
    threads.push(new Worker(new URL('./tasks.ts', import.meta.url), { execArgv: [] }))
    return threads.at(-1)!
  }
  await openCompute(rooms[0]!, { worker, workers: 1 }).ready
  const owner = await openCompute(rooms[1]!).ready
  await expect.poll(() => owner.peers.length).toBe(1)
  const map = (task: string, input: unknown, timeoutMs = 60_000) =>
    owner.map([input], task, { copies: 1, timeoutMs })

  expect(await map('square', [7, 0])).toEqual([49])
  await expect(map('fail', 0)).rejects.toThrow('RangeError: no such number')
  expect(await codeOf(map('spin', 0, 300))).toBe('timeout')
  await expect(map('exit', 0)).rejects.toThrow('the worker failed: it exited with code 3')
  const large = new Float32Array(300_000).fill(2)
  expect(((await map('echo', large))[0] as Float32Array).at(-1)).toBe(2)
  await clients[0]!.close()
  await expect.poll(() => threads.filter(({ threadId }) => threadId !== -1)).toEqual([])
})

it.each([
  ['throw new Error("a typo")', 'the worker failed: Error: a typo'],
  ['', 'the worker failed: it exited with code 0'],
])('explains why a worker thread with the script %j cannot run tasks', async (script, message) => {
  const { rooms } = await openRoom(edge.url, [{}])
  const compute = await openCompute(rooms[0]!, {
    worker: () => new Worker(script, { eval: true, execArgv: [] }),
  }).ready
  await expect(compute.map([1], 'square')).rejects.toThrow(message)
})

it('makes bulk streams yield to chat messages until compute closes', async () => {
  const { all, clients, rooms } = await group(2)
  const isLive = () => (clients[0]!.status().report as Report).connections?.isLive
  await Promise.all(all.map((compute) => compute.average([1, 2])))
  await expect.poll(isLive).toBe(false)
  await rooms[0]!.channel('chat').send('hello')
  expect(isLive()).toBe(true)
  await all[0].close()
  expect(isLive()).toBe(false)

  // A feature that has closed before it asks must not make them yield for good.
  yieldToReliableMessages(clients[0]!, AbortSignal.abort())
  expect(isLive()).toBe(false)
})

it('explains how to fix invalid arguments', async () => {
  const { all, rooms, clients } = await group(1)
  const [compute] = all
  const failures: [() => Promise<unknown>, string][] = [
    [async () => openCompute(clients[0] as never).ready, 'must be a room'],
    [async () => openCompute(rooms[0]!, { workers: 3 }).ready, 'is already open with'],
    [
      async () => openCompute(rooms[0]!, { worker: {} as never }).ready,
      'worker must be a function',
    ],
    [() => compute.average([1, Number.NaN]), 'vector[1] is NaN'],
    [() => compute.save([1, Infinity]), 'vector[1] is Infinity'],
    [() => compute.average([1], { examples: 0 }), 'examples must be a whole number'],
    [() => compute.average([1], { waitMs: Infinity }), 'waitMs must be a number'],
    [() => compute.average(new Float64Array(1) as never), 'must be a Float32Array'],
    [() => compute.average([1], { compress: true as never }), "'int8', 'top' or false"],
    [() => compute.map([1], ((x: number) => x) as never), 'code is never sent'],
    [() => compute.map([() => {}], 'task'), 'inputs[0]'],
    [() => compute.map([1], 'task', { job: 'nightly' }), "identity: 'me'"],
    [() => compute.map([1], 'task', { signal: AbortSignal.abort() }), 'map was aborted'],
    [
      async () => compute.load(await (await openDht(clients[0]!).ready).put(new Uint8Array(64))),
      'is not a checkpoint',
    ],
  ]

  for (const [call, message] of failures) {
    await expect(call()).rejects.toThrow(message)
  }

  expect(await compute.map([], 'task')).toEqual([])
})

it('refuses an average while another of that name is running', async () => {
  // Without a peer to wait for, the first call could be over before the second has begun.
  const [compute] = (await group(2)).all
  const average = () => compute.average([1], { waitMs: 20_000 })

  await expect(Promise.all([average(), average()])).rejects.toThrow('its own name')
})

it('stops loading content that is too large to be a checkpoint', async () => {
  const { all, clients } = await group(1)
  const cid = await (await openDht(clients[0]!).ready).put(new Uint8Array(17 * 2 ** 20))
  // An exception that escaped from the DHT's progress callback would be uncaught, and fail the run.
  await expect(all[0].load(cid)).rejects.toThrow('is not a checkpoint')
})

it('deletes the oldest checkpoint when local storage is full', async () => {
  const [compute] = (await group(1)).all
  const cids: string[] = []

  for (let i = 0; i < 4; i++) {
    cids.push(await compute.save(new Float32Array(4_000_000).fill(i)))
  }

  expect(await codeOf(compute.load(cids[0]!))).toBe('not-found')
  expect((await compute.load(cids[1]!))[0]).toBe(1)
})

it('ignores a peer from another room, and survives a member that sends garbage', async () => {
  const { name, clients, all } = await group(2)
  const [victim] = clients
  const attacker = await openClient(edge.url)
  const lobby = newRoom()
  await victim!.room(lobby).ready
  await attacker.room(lobby).ready
  const attack = async () => {
    const hello = encodeFrame({ kind: 'announce', room: name, purpose: 'response', workerCount: 1 })
    const stream = openStream(getFeatureHost(attacker, 'compute'), victim!.id as PeerId)
    const writer = stream.writable.getWriter()
    await writer.write(new Writer().u32(hello.length).bytes(hello).u32(1).u8(200).done())
    expect(await codeOf(writer.closed)).toBe('reset')

    return (victim!.status().report as { drops: object }).drops
  }

  expect(await attack()).toMatchObject({ 'not-a-member': 1 })
  await attacker.room(name).ready
  await expect.poll(attack).toHaveProperty('malformed')
  const means = await Promise.all(
    all.map((compute, i) => compute.average([i], { compress: false })),
  )
  expect(means.map(([mean]) => mean)).toEqual([0.5, 0.5])
})
