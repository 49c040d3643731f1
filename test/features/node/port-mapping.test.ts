// Tests port mapping leases against a fake router on a real UDP socket, with a manually advanced
// clock.

import { setTimeout as sleep } from 'node:timers/promises'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { PortMapping } from '../../../client/features/node/port-mapping.ts'
import { NAT_PMP, PCP } from '../../../protocol/features/node/port-mapping.ts'
import { TestRouter } from './router.ts'

beforeEach(
  () => void vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date', 'performance'] }),
)
afterEach(() => void vi.useRealTimers())

async function renewalsReach(mapping: PortMapping, renewals: number): Promise<void> {
  while (mapping.status.state !== 'mapped' || mapping.status.renewals < renewals) {
    await sleep(1)
  }
}

it.each(['pcp', 'nat-pmp'] as const)(
  'renews a one-hour %s lease every half hour for a day, and then removes it',
  async (protocol) => {
    using router = await TestRouter.start(protocol, 5_000)
    const mapping = new PortMapping(4_000, router.gateway)
    await renewalsReach(mapping, 0)

    for (let renewals = 1; renewals <= 48; renewals++) {
      vi.advanceTimersByTime(1_800_000)
      await renewalsReach(mapping, renewals)
    }

    expect(mapping.status).toMatchObject({
      protocol,
      publicPort: 5_000,
      expiresAt: Date.now() + 3_600_000,
    })

    await mapping.close()
    expect(router.requests.map(({ seconds }) => seconds)).toEqual([...Array(49).fill(3_600), 0])
    expect(vi.getTimerCount()).toBe(0)
  },
)

it('does not report a mapping whose lease has ended', async () => {
  using router = await TestRouter.start('pcp', 5_000)
  const mapping = new PortMapping(4_000, router.gateway)
  await renewalsReach(mapping, 0)

  vi.setSystemTime(Date.now() + 3_600_000)
  const { status } = mapping
  await mapping.close()

  expect(status).toEqual({ state: 'failed', reason: 'the lease has expired' })
})

it('removes a mapping that was granted while it was closing', async () => {
  using router = await TestRouter.start('pcp', 5_000)
  await new PortMapping(4_000, router.gateway).close()
  expect(router.requests.map(({ seconds }) => seconds)).toEqual([3_600, 0])
})

it('ignores short datagrams, echoes of our own request, and responses with another nonce', () => {
  const request = {
    host: '192.168.1.2',
    port: 4_000,
    publicPort: 4_000,
    seconds: 60,
    nonce: new Uint8Array(12),
  }

  const answer = PCP.encode(request).with(1, 0x81)
  expect(PCP.decode(answer, request)).toEqual({ publicPort: 4_000, seconds: 60 })

  for (const datagram of [
    answer.with(24, 1),
    answer.with(24, 1).with(3, 2), // An error in response to another request.
    answer.subarray(0, 59),
    PCP.encode(request),
    new Uint8Array(),
  ]) {
    expect(PCP.decode(datagram, request)).toBeUndefined()
  }

  expect(NAT_PMP.decode(Uint8Array.of(0, 130, 0, 0), request)).toBeUndefined()
  expect(NAT_PMP.decode(Uint8Array.of(0, 130, 0, 2), request)).toBe('refused')

  const errorForPort = (port: number) => {
    const error = Buffer.alloc(16)
    error.set([0, 130, 0, 2])
    error.writeUInt16BE(port, 8)
    return NAT_PMP.decode(error, request)
  }
  expect([errorForPort(4_000), errorForPort(4_001)]).toEqual(['refused', undefined])
})
