// Tests what a feature is told after its client has closed.

import { expect, it } from 'vitest'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { errorCode, startTeam } from '../../sim/clients/team.ts'

it('refuses a message to a peer with `closed`, although the client never had a link', async () => {
  const team = await startTeam()
  const ada = await team.device('ada').open({ features: [] })
  const bob = await team.device('bob').open({ features: [] })
  const { peers } = await ada.run((waypost) => team.sdk.getFeatureHost(waypost, 'greeter'))

  await ada.run((waypost) => waypost.close())
  const sending = ada.run(() => peers.send(bob.waypost.id as PeerId, new Uint8Array(1)))

  expect(await errorCode(sending)).toBe('closed')
})
