// Tests the meetings of features with whole clients.

import { expect, it } from 'vitest'
import { startTeam } from '../../sim/clients/team.ts'

it('reports a failure to accept a member, and still finishes the join', async () => {
  const team = await startTeam()
  const { getFeatureHost, meet } = team.sdk
  const ada = await team.device('ada').open()
  const bob = await team.device('bob').open()
  await ada.run((waypost) => meet(getFeatureHost(waypost, 'test'), 'waypost/test').wait())

  let hasJoined = false
  await bob.run(async (waypost) => {
    meet(getFeatureHost(waypost, 'test'), 'waypost/test', {
      accept: () => Promise.reject(new Error('the disk has failed')),
      joined: () => {
        hasJoined = true
      },
    })
  })

  await team.until(() => hasJoined)
  const { report } = await bob.run(async (waypost) => waypost.status())
  expect(report).toMatchObject({ failures: { 'accepting a member': { count: 1 } } })
})
