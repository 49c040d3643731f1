// Tests `openBalancer` with Node clients and a real edge, starting from the guide's samples.

import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { openBalancer, openDht } from '../../client/dht/index.ts'
import { codeOf, newRoom, openClient } from '../support/clients/clients.ts'
import { expectStatedOutput, SAMPLES } from '../support/samples.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

/** Runs a sample in a new client, and returns what it has logged. */
async function runSample(sample: string): Promise<string[]> {
  const code = sample.replace(/^import .*$/gm, '')

  const logged: string[] = []
  const scope = {
    waypost: await openClient(edge.url),
    console: { log: (value: unknown) => logged.push(String(value)) },
    openBalancer,
    openDht,
  }

  await new Function(...Object.keys(scope), `return (async () => { ${code} })()`)(
    ...Object.values(scope),
  )
  return logged
}

async function startWorker(name: string, answer: () => unknown, capabilities = ['work']) {
  const waypost = await openClient(edge.url)
  await (await openDht(waypost).ready).announce({ capabilities })

  const room = await waypost.room(name).ready
  const listener = vi.fn(answer)
  room.channel('work').on('message', listener)

  return { room, listener }
}

const join = async (name: string) => (await openClient(edge.url)).room(name).ready
const never = () => new Promise(() => {})

it("runs the guide's samples", async () => {
  await runSample(SAMPLES.balancerWorker)

  await expectStatedOutput(SAMPLES.balancerCaller, await runSample(SAMPLES.balancerCaller))
})

it('takes turns among the capable members, and follows them as they come and go', async () => {
  const name = newRoom()
  const room = await join(name)
  const balancer = await openBalancer(room, 'work', { strategy: 'round-robin' }).ready
  expect(await codeOf(balancer.request(0))).toBe('peer-unreachable')

  const ada = await startWorker(name, () => 'ada')
  await startWorker(name, () => 'bob')
  const other = await startWorker(name, () => 'eve', ['other'])
  const askTwice = async () =>
    (await Promise.all([balancer.request(0), balancer.request(0)])).sort()
  await expect.poll(askTwice, { timeout: 20_000 }).toEqual(['ada', 'bob'])

  await ada.room.close()
  await expect.poll(() => balancer.peers).toHaveLength(1)
  expect(await askTwice()).toEqual(['bob', 'bob'])
  expect(other.listener).not.toHaveBeenCalled()

  await room.close()
  expect(await codeOf(balancer.request(0))).toBe('closed')
})

it('repeats a request that got no answer only if it is idempotent', async () => {
  const name = newRoom()
  let calls = 0
  const workers: Awaited<ReturnType<typeof startWorker>>[] = []

  for (const index of [0, 1, 2]) {
    // The first two peers to be asked leave without an answer.
    const answer = () => (++calls > 2 ? 'done' : workers[index]?.room.close().then(never))
    workers.push(await startWorker(name, answer))
  }

  const balancer = await openBalancer(await join(name), 'work').ready

  expect(await codeOf(balancer.request(0))).toBe('peer-unreachable')
  expect(calls).toBe(1)

  expect(await balancer.request(0, { idempotent: true })).toBe('done')
  expect(calls).toBe(3)
})

it('rejects invalid arguments', async () => {
  const room = await join(newRoom())
  expect(() => openBalancer(room, 'Not a name')).toThrow(RangeError)
  expect(() => openBalancer(room, 'work', { strategy: 'best' as never })).toThrow('strategy')

  const balancer = await openBalancer(room, 'work', { strategy: 'consistent-hash' }).ready
  await expect(balancer.request(0)).rejects.toThrow('`key`')
})
