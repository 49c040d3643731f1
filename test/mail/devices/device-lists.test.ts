// Tests when the leader believes a tab which says that it does not run mail. A device that Ada has
// removed still has her key, and can log in as Mallory.

import { expect, it } from 'vitest'
import { DeviceLists } from '../../../client/mail/sending/device-lists.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { DeviceList } from '../../../protocol/mail/mailbox/devices.ts'

const ADAS_KEY = 'key' as PeerId

/** `pinnedUser` is the user whom this device remembers for the key. */
function meet(userId: string | undefined, pinnedUser?: string) {
  const edge: { list?: DeviceList } = {}
  const edges = { apis: [{ getDevices: async () => edge.list }], areAllReachable: true }
  const deviceLists = new DeviceLists(() => edges as never)
  const pins = {
    findByKey: () => pinnedUser && { userId: pinnedUser },
    findOwnerOfReplacedKey: () => undefined,
  }

  const tab = { peer: ADAS_KEY, connectionId: 'tab', userId }
  return { edge, edges, deviceLists, check: () => deviceLists.mayBeRemoved(tab, pins as never) }
}

it.each([true, false])('waits for a list (hasRemovals: %s)', async (hasRemovals) => {
  const { edge, deviceLists, check } = meet('mallory')
  const checking = check()

  const undecided = new Promise((resolve) => setImmediate(resolve, 'undecided'))
  expect(await Promise.race([checking, undecided])).toBe('undecided')

  edge.list = { devices: [], hasRemovals }
  await deviceLists.fetch(ADAS_KEY)
  expect(await checking).toBe(hasRemovals)
})

it.each([true, false])(
  'goes by the edge that answers (hasRemovals: %s) while another is down',
  async (hasRemovals) => {
    const { edge, edges, check } = meet('guest')
    edges.areAllReachable = false
    edge.list = { devices: [], hasRemovals }

    expect(await check()).toBe(hasRemovals)
  },
)

it.each(['mallory', undefined, 'ada'])(
  "trusts Ada's key only under her login while an edge is down (%s)",
  async (login) => {
    const { edge, edges, check } = meet(login, 'ada')
    edges.areAllReachable = false
    edge.list = { devices: [] }

    expect(await check()).toBe(login !== 'ada')
  },
)
