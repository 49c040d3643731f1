// Tests which links the leader trusts while the edge has never returned a peer's list of devices.
// A device that Ada has removed still has her key, and can log in as Mallory.

import { expect, it } from 'vitest'
import { DeviceLinks } from '../../../client/mail/device-links.ts'
import { DeviceLists } from '../../../client/mail/device-lists.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { LinkFrame } from '../../../protocol/mail/envelope-content.ts'
import type { DeviceList } from '../../../protocol/mail/mailbox/devices.ts'

const ADAS_KEY = 'key' as PeerId
const DEVICE = 'laptop' as PeerId
const MESSAGE = [{ kind: 'content' } as LinkFrame]
const ACKNOWLEDGEMENT = [{ kind: 'acknowledgement' } as LinkFrame]

/** `pinnedUser` is the user whom this device remembers for the key. */
function openLink(loggedInAs: string | undefined, pinnedUser?: string) {
  const edge: { list?: DeviceList } = {}
  const edges = { apis: [{ getDevices: async () => edge.list }], areAllReachable: true }
  const deviceLists = new DeviceLists(() => edges as never)
  const pin = pinnedUser === undefined ? undefined : { userId: pinnedUser }
  const table = {
    findUser: () => pinnedUser,
    findByKey: () => pin,
    findOwnerOfReplacedKey: () => undefined,
  }
  const links = new DeviceLinks({
    host: { edge: { checksAccess: true } } as never,
    userLookups: { pins: { table } } as never,
    deviceLists,
    announce: () => {},
  })

  const tabs = { localTabId: 'ours', remoteTabId: 'theirs' }
  const link = { ...tabs, peer: ADAS_KEY, device: DEVICE, userId: loggedInAs }
  links.add(link)

  const send = (frames: LinkFrame[], userId?: string) =>
    links.send({ to: ADAS_KEY, device: DEVICE, userId }, frames)
  return { edge, edges, deviceLists, links, link, send }
}

it.each(['mallory', undefined])("sends nothing to Ada's key under the login %s", async (login) => {
  const { send } = openLink(login, 'ada')
  expect([await send(MESSAGE), await send(ACKNOWLEDGEMENT)]).toEqual([false, false])
})

it('only acknowledges if it does not know whose key it is', async () => {
  const { send } = openLink('mallory')
  expect([await send(MESSAGE), await send(ACKNOWLEDGEMENT)]).toEqual([false, true])
})

it("sends to a link that is logged in as the key's owner, or as the addressed user", async () => {
  expect(await openLink('ada', 'ada').send(MESSAGE)).toBe(true)
  expect(await openLink('ada').send(MESSAGE, 'ada')).toBe(true)
})

it.each([true, false])(
  'waits for a list (hasRemovals: %s) before it believes that a peer has no device',
  async (hasRemovals) => {
    const { edge, deviceLists, links, link } = openLink('mallory')
    let isBelieved: boolean | undefined
    const deciding = links.mayBelieveEphemeralClaim(link).then((result) => {
      isBelieved = result
    })

    await new Promise(setImmediate)
    expect(isBelieved).toBeUndefined()

    edge.list = { devices: [], hasRemovals }
    await deviceLists.fetch(ADAS_KEY)
    await deciding
    expect(isBelieved).toBe(!hasRemovals)
  },
)

it.each([true, false])(
  'judges that claim by the edge that answers (hasRemovals: %s) while another is down',
  async (hasRemovals) => {
    const { edge, edges, links, link } = openLink('guest')
    edges.areAllReachable = false
    edge.list = { devices: [], hasRemovals }

    const undecided = new Promise((resolve) => setImmediate(resolve, 'undecided'))
    expect(await Promise.race([links.mayBelieveEphemeralClaim(link), undecided])).toBe(!hasRemovals)
  },
)

it.each(['mallory', undefined, 'ada'])(
  "believes that claim for Ada's key only under her login while an edge is down (%s)",
  async (login) => {
    const { edge, edges, links, link } = openLink(login, 'ada')
    edges.areAllReachable = false
    edge.list = { devices: [] }

    expect(await links.mayBelieveEphemeralClaim(link)).toBe(login === 'ada')
  },
)
