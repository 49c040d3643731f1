// Runs the demo's ban by itself, because the whole tour (demo.faults.test.ts) takes minutes.

import { expect, it, onTestFinished, vi } from 'vitest'
import { Narrator } from '../../../../scripts/demo/narrator.ts'
import { Network } from '../../../../scripts/demo/network.ts'
import { TOUR } from '../../../../scripts/demo/tour.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

it('the demo bans an abuser without printing an error', async () => {
  const adminToken = 'an-admin-token-of-thirty-two-characters'
  const edge = await LocalEdge.start({ vars: { ADMIN_TOKEN: adminToken, ICE_SERVERS: '[]' } })
  const network = Object.assign(new Network(edge.port), { url: edge.url, adminToken })
  onTestFinished(() => network.close().finally(() => edge.stop()))

  using log = vi.spyOn(console, 'error')
  const ban = TOUR.find(({ title }) => title === 'An abuser is banned')!
  const narrator = new Narrator([ban], false)
  await network.start('server', 'server-1')
  await narrator.tell(() => ban.run(network, narrator))

  expect(log).not.toHaveBeenCalled()
})
