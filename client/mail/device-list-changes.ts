// Updates our records of a peer's devices from the edge's list of them. Each record has the
// *sessions* (ratchet states) with which we encrypt *envelopes* for that device.
//
// Like the setters of `MailState`, these functions add what they change to a map of `changes`,
// which the caller commits.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { abandonSessions } from '../../protocol/mail/crypto/session-record.ts'
import {
  type DeviceAddress,
  deviceAddress,
  splitAddress,
} from '../../protocol/mail/device-address.ts'
import type { DeviceList } from '../../protocol/mail/mailbox/devices.ts'
import type { MailState } from './state.ts'
import type { Changes } from './storage.ts'

/**
 * Returns the devices that have lost envelopes of ours, because they could not decrypt them or
 * their mailbox was emptied.
 */
export function applyDeviceList(
  state: MailState,
  peer: PeerId,
  list: DeviceList,
  changes: Changes,
): PeerId[] {
  markUnlisted(state, peer, list, changes)

  const devicesWithLoss: PeerId[] = []
  for (const [index, device] of (list.devices as PeerId[]).entries()) {
    const address = deviceAddress(peer, device)
    const { mailboxTag: formerTag, envelopeIds: sentIds } = state.getDevice(address)

    // The edge gives a mailbox a new tag when it has lost its contents.
    const mailboxTag = list.mailboxTags?.[index]
    const wasEmptied = formerTag !== undefined && formerTag !== mailboxTag
    markListed(state, address, mailboxTag, changes)

    // The list names the latest envelopes that the peer's devices could not decrypt.
    const hasLostSession = sentIds.some((id) => list.unreadable?.includes(id))
    if (hasLostSession) {
      restartSessions(state, address, changes)
    } else if (list.hasRemovals) {
      requireVerifiedSessions(state, address, changes)
    }

    if (hasLostSession || wasEmptied) {
      devicesWithLoss.push(device)
    }
  }

  return devicesWithLoss
}

/** A device that has left the list keeps its sessions for a while, for mail that is on its way. */
function markUnlisted(state: MailState, peer: PeerId, list: DeviceList, changes: Changes): void {
  for (const { address, unlistedAtMs } of state.listDevicesOf(peer)) {
    const isListed = list.devices.includes(splitAddress(address).device)
    if (!isListed && unlistedAtMs === undefined) {
      state.updateDevice(address, { unlistedAtMs: state.dateMs() }, changes)
    }
  }
}

function markListed(
  state: MailState,
  address: DeviceAddress,
  mailboxTag: string | undefined,
  changes: Changes,
): void {
  const device = state.getDevice(address)
  if (device.mailboxTag !== mailboxTag || device.unlistedAtMs !== undefined) {
    state.updateDevice(address, { mailboxTag, unlistedAtMs: undefined }, changes)
  }
}

/** Makes our next envelope to the device start a new session. */
function restartSessions(state: MailState, address: DeviceAddress, changes: Changes): void {
  const sessionRecord = abandonSessions(state.getDevice(address).sessionRecord, state.dateMs())
  state.updateDevice(address, { sessionRecord, envelopeIds: [] }, changes)
}

/**
 * A device that the peer has removed may have been stolen, and the thief could start a session in
 * the name of another device. So we send only in sessions whose device we are sure of.
 */
function requireVerifiedSessions(state: MailState, address: DeviceAddress, changes: Changes): void {
  const { sessionRecord } = state.getDevice(address)
  if (!sessionRecord.sendsOnlyIfVerified) {
    state.updateDevice(
      address,
      { sessionRecord: { ...sessionRecord, sendsOnlyIfVerified: true } },
      changes,
    )
  }
}
