// Tests that a blacklisted client gets an error that says when its ban ends.

import { afterAll, beforeAll, expect, it } from 'vitest'
import type { WaypostError } from '../../../../client/index.ts'
import { connect } from '../../../support/clients/connect.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

const ADMIN_TOKEN = 'an-administrator-of-no-deployment-0123456789'
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { ADMIN_TOKEN } })
})
afterAll(() => edge.stop())

async function blacklist(id: string, untilMs: number): Promise<void> {
  const { status } = await fetch(`${edge.url}/network/blacklist`, {
    method: 'POST',
    headers: { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Content-Type': 'application/json' },
    body: JSON.stringify({ network: 'demo', id, reason: 'admin', untilMs }),
  })

  expect(status).toBe(201)
}

it('a join rejects with the end time of the ban, whether or not the blacklisted client already has a pass', async () => {
  await using alice = await connect(edge.url, { network: 'demo' })
  await (await alice.room('lobby').ready).close()
  await using mallory = await connect(edge.url, { network: 'demo' })
  const untilMs = Math.floor(Date.now() / 1_000) * 1_000 + 3_600_000

  for (const client of [mallory, alice]) {
    await blacklist(client.id, untilMs)
    const error = await client.room('lobby').ready.catch((problem: WaypostError) => problem)
    expect(error).toMatchObject({
      code: 'not-allowed',
      message: expect.stringContaining('until 20'),
    })
    expect(
      Math.abs(Date.now() + Number((error as WaypostError).retryAfterMs) - untilMs),
    ).toBeLessThan(10_000)
  }

  await using bob = await connect(edge.url, { network: 'demo' })
  expect((await bob.room('lobby').ready).state).toBe('online')
})
