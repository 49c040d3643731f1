// Fetches the list of a peer's devices for the outbox, and brings our encryption *sessions* with
// those devices in line with it. Besides the devices, the edge's list shows which of them have lost
// some of our *envelopes* (encrypted messages).

import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import type { Listing } from '../../protocol/mail/outbox/types.ts'
import { applyDeviceList } from './device-list-changes.ts'
import type { LeaderContext } from './leader-context.ts'

/** Resolves to undefined if the edge does not answer. */
export async function fetchRecipientDevices(
  { state, deviceLists, writer }: Pick<LeaderContext, 'state' | 'deviceLists' | 'writer'>,
  peer: PeerId,
  onMailLost: (device: PeerId) => void,
): Promise<Listing | undefined> {
  const list = await deviceLists.fetch(peer)
  if (list === undefined) {
    return undefined
  }

  await state.update((changes) => {
    const devicesWithLoss = applyDeviceList(state, peer, list, changes)

    // Envelopes that are kept for a retry may belong to a session that we have just given up.
    const hasAnyDeviceChanged = changes.size > 0
    if (hasAnyDeviceChanged) {
      writer.discardEnvelopes(peer)
    }

    for (const device of devicesWithLoss) {
      onMailLost(device)
    }
  })

  // Mail to our own identity goes only to our other devices. The outbox uses the peer's own id to
  // mean "whichever device logs in next", so the edge must not be able to list that as a device.
  const ownDevice = peerIdText(state.ownDevice)
  const devices = list.devices.filter((id) => id !== ownDevice && id !== peer) as PeerId[]

  // If no device is left, the outbox needs to know whether the peer's first one is still to come.
  // That is not so if one has been removed, or if we have left out our own.
  const hadDevices = list.hasRemovals === true || list.devices.includes(ownDevice)

  return { devices, version: list.version, hadDevices }
}
