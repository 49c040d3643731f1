// Tests how a feature learns that a peer has not opened it, with whole clients.

import { expect, it } from 'vitest'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { SECOND, startTeam, type TabOptions } from '../../sim/clients/team.ts'

/** Puts Ada and Bob in a room. `greet` returns whether Ada was told that Bob lacks the feature. */
async function meet(bobsOptions?: TabOptions) {
  const team = await startTeam()
  const ada = await team.device('ada').open()
  const bob = await team.device('bob').open(bobsOptions)

  const room = await ada.run((waypost) => waypost.room('lobby').ready)
  await bob.run((waypost) => waypost.room('lobby').ready)
  await team.until(() => room.peers.length === 1)

  async function greet(feature: string, wantsAbsenceNotice: boolean): Promise<boolean> {
    let isAbsent = false

    await ada.run((waypost) => {
      const { peers } = team.sdk.getFeatureHost(waypost, feature)
      peers.onAbsent(({ id }) => {
        isAbsent = id === bob.waypost.id
      })

      const options = { waitsForKeys: true, wantsAbsenceNotice }
      return peers.send(bob.waypost.id as PeerId, Uint8Array.of(255), options)
    })

    await team.advance(SECOND)
    return isAbsent
  }

  return { team, ada, bob, greet }
}

it('a client without features notifies only the senders that have asked for it', async () => {
  const { greet } = await meet({ features: [], identity: undefined })

  expect(await greet('greeter', false)).toBe(false)
  expect(await greet('greeter', true)).toBe(true)
})

it('a feature is absent until it listens for messages', async () => {
  const { team, bob, greet } = await meet()
  const { peers } = await bob.run((waypost) => team.sdk.getFeatureHost(waypost, 'greeter'))
  expect(await greet('greeter', true)).toBe(true)

  const received: number[] = []
  peers.onMessage((_from, bytes) => received.push(...bytes))
  expect(await greet('greeter', true)).toBe(false)
  expect(received).toEqual([255])
})

it('mail is absent on a client without a persistent identity', async () => {
  const { greet } = await meet({ identity: undefined })
  expect(await greet('mail', true)).toBe(true)
})

it('a blocked peer gets the same answer whether or not a feature is open', async () => {
  const { team, ada, bob, greet } = await meet()
  await bob.run((waypost) => waypost.block(ada.waypost.id))
  expect(await greet('greeter', true)).toBe(true)

  const { peers } = await bob.run((waypost) => team.sdk.getFeatureHost(waypost, 'greeter'))
  peers.onMessage(() => {})
  expect(await greet('greeter', true)).toBe(true)
})

it.each([
  ['absent without a persistent identity', { identity: undefined }, true],
  ['present with one', {}, false],
])('a blocked peer learns that mail is %s', async (_, options, isAbsent) => {
  const { ada, bob, greet } = await meet(options)
  await bob.run((waypost) => waypost.block(ada.waypost.id))

  expect(await greet('mail', true)).toBe(isAbsent)
})
