// The types for an identity's roster, and for the device list that senders get from it.

import { MAIL_PREKEY_MS } from '../limits.ts'

/** A device as the roster stores it. */
export interface StoredDevice {
  readonly id: string
  readonly name: string
  /** When the user logged in on this device. After a removal, only a later login gets back in. */
  readonly loggedInAtMs?: number | undefined
  readonly enrolledAtMs: number
  /** For a removed device, this is the time of its removal. */
  readonly seenAtMs: number
  /**
   * A removed device stays in the list until another one takes its slot, so that the other devices
   * keep theirs.
   */
  readonly isRemoved?: boolean
  /** True if the device has returned after its first day, unlike a private browser window. */
  readonly isRegular: boolean
}

/** What a sender learns about an identity before it encrypts a message. */
export interface DeviceList {
  /** The ids of the devices to encrypt it for. */
  readonly devices: readonly string[]
  /** Changes whenever a sender needs to fetch the list again. */
  readonly version?: string | undefined
  /** One for each device. It changes if the device has lost its mailbox and got an empty one. */
  readonly mailboxTags?: readonly (string | undefined)[]
  /** True if a device has ever been removed or has signed out. */
  readonly hasRemovals?: boolean
  /** The ids of the latest messages (envelopes) that a device could not decrypt. */
  readonly unreadable?: readonly string[]
}

/** The stored facts from which the edge builds a `DeviceList`. */
export interface RosterSummary {
  /** The devices by slot, including removed ones. */
  readonly devices: readonly StoredDevice[]
  /** When a device was last removed or signed out. Undefined if that has never happened. */
  readonly removedAtMs: number | undefined
  /** The ids of the latest envelopes that a device could not decrypt. */
  readonly unreadable: string[]
}

type DeviceActivity = Pick<StoredDevice, 'id' | 'seenAtMs' | 'isRemoved'>

/**
 * Returns the devices that should receive mail. That leaves out a device which has been away so
 * long that its *prekeys*, the public keys that senders encrypt to, have expired. We measure that
 * time against the most recently seen device, which is therefore always included.
 */
export function activeDevices(all: readonly DeviceActivity[]): string[] {
  const devices = all.filter(({ isRemoved }) => !isRemoved)
  const latestMs = Math.max(...devices.map(({ seenAtMs }) => seenAtMs))
  return devices.filter(({ seenAtMs }) => latestMs - seenAtMs <= MAIL_PREKEY_MS).map(({ id }) => id)
}
