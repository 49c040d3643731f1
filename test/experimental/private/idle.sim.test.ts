// Tests that private routes leave the edge alone while nothing changes, and still notice changes.
// These are whole clients and a whole edge, in a network that is too small to carry messages.

import { expect, it } from 'vitest'
import type { PrivateRoutesOptions } from '../../../client/experimental/private/index.ts'
import { LAYERS } from '../../../protocol/experimental/private/directory.ts'
import { HOUR, MINUTE, type Sdk, SECOND, startTeam } from '../../sim/clients/team.ts'
import type * as Features from './sim-client.ts'

/** Starts one hop in each layer and one further user on an open edge, and lets them settle. */
async function startNetwork() {
  const team = await startTeam({
    vars: { FEATURES: 'private', TOKEN_SECRET: undefined },
    entries: ['test/experimental/private/sim-client.ts'],
  })
  const sdk = team.sdk as Sdk & typeof Features

  async function open(name: string, hop: NonNullable<PrivateRoutesOptions['hop']>) {
    const tab = await team.device(name).open({ token: undefined, relayOnly: false })
    const routes = await tab.run((waypost) => sdk.openPrivateRoutes(waypost, { hop }).ready)
    return { tab, routes }
  }

  const user = await open('user', false)
  const hops: (typeof user)[] = []
  for (const layer of LAYERS) {
    hops.push(await open(layer, layer))
  }

  // The entry hop is not counted as a user, because it cannot send through itself.
  const status = () => user.tab.run(() => user.routes.status())
  await team.advance(3 * MINUTE)
  expect(await status()).toMatchObject({ hops: 3, users: 3 })

  return { team, sdk, open, user, hops, status }
}

it('makes few requests in an idle hour, in which the hops stay listed and change their keys', async () => {
  const { team, user, status } = await startNetwork()
  const requestsBefore = team.edge.requests

  for (let minute = 0; minute < 60; minute++) {
    await team.advance(MINUTE)
    team.edge.hibernate()

    expect(await status()).toMatchObject({ hops: 3, users: 3 })
    expect(user.routes.error?.code).toBe('too-few-peers')
  }

  const requestsPerPeer = (team.edge.requests - requestsBefore) / 4
  expect(requestsPerPeer * 32 * 24).toBeLessThan(10_000)
})

it('shows users a new hop within 100 seconds, and the loss of one within three minutes', async () => {
  const { team, sdk, open, status } = await startNetwork()

  const [frozen, retired] = [await open('frozen', 'middle'), await open('retired', 'middle')]
  await team.advance(100 * SECOND)
  expect(await status()).toMatchObject({ hops: 5 })

  // One hop falls silent without closing its socket, and the other stays on as a mere user.
  frozen.tab.page.sleep(HOUR, false)
  await retired.tab.run(() => retired.routes.close())
  await retired.tab.run((waypost) => sdk.openPrivateRoutes(waypost, { hop: false }).ready)
  await team.advance(3 * MINUTE)
  expect(await status()).toMatchObject({ hops: 3, users: 4 })
})

it('keeps the hops listed through a restart of the edge', async () => {
  const { team, status } = await startNetwork()
  await team.advance(5 * MINUTE)

  team.edge.restart(35 * SECOND)
  for (let step = 0; step < 18; step++) {
    await team.advance(10 * SECOND)
    expect(await status()).toMatchObject({ hops: 3 })
  }
})

it('removes a hop that the operator no longer allows, although its socket stays open', async () => {
  const { team, hops, status } = await startNetwork()

  const allowedHops = hops.slice(1).map(({ tab }) => tab.waypost.id)
  Object.assign(team.edge.env, { PRIVATE_HOPS: allowedHops.join() })
  team.edge.hibernate()

  await team.advance(3 * MINUTE)
  expect(await status()).toMatchObject({ hops: 2 })
})
