// When a neighbour closes, its link can end before discovery hears that it has left the room.

import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { openDht } from '../../../client/dht/index.ts'
import { DiscoveryMachine } from '../../../protocol/dht/mesh/discovery/machine.ts'
import { connectInNode } from '../../support/clients/node-client.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const FAILURES_MAX = 100
const PATIENCE = { timeout: 20_000 }

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

/**
 * Counts the inputs of all machines. It withholds `memberLeft`, which comes late only by chance,
 * and breaks a loop that no timeout could interrupt.
 */
function watchDiscovery() {
  const inputs: string[] = []
  const count = (kind: string) => inputs.filter((input) => input === kind).length

  const { receive } = DiscoveryMachine.prototype
  const spy = vi.spyOn(DiscoveryMachine.prototype, 'receive')
  spy.mockImplementation(function (this: DiscoveryMachine, input, nowMs) {
    inputs.push(input.kind)
    const isWithheld = input.kind === 'memberLeft' || count('failed') >= FAILURES_MAX
    return isWithheld ? [] : receive.call(this, input, nowMs)
  })

  onTestFinished(() => spy.mockRestore())

  return count
}

async function openNode() {
  const waypost = await connectInNode(edge.url, { iceServers: [], webrtc: false })
  onTestFinished(() => waypost.close())

  await (await openDht(waypost).ready).announce({ capabilities: ['work'] })
  return waypost
}

it('does not keep connecting to a neighbour that has closed', async () => {
  const count = watchDiscovery()

  // Bob joins later, so he connects to Ada without any delay.
  const ada = await openNode()
  await expect.poll(() => count('joined'), PATIENCE).toBe(1)
  const bob = await openNode()
  await expect.poll(() => bob.status().links[0]?.via, PATIENCE).toBe('direct')
  await expect.poll(() => reportOf(bob).mesh?.neighbours, PATIENCE).toBe(1)

  await ada.close()
  await expect.poll(() => count('memberLeft'), PATIENCE).toBe(1)
  await expect.poll(() => reportOf(bob).mesh?.neighbours, PATIENCE).toBe(0)

  expect(count('failed')).toBeLessThan(FAILURES_MAX)
})
