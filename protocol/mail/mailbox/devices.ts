// Types and helpers for the list of an identity's devices, and for the names of their mailboxes. A
// device's index in that list is its *slot*, and each slot has its own mailbox, a Durable Object.
// The mailbox in slot 0 stores the list, and handles requests that do not name a device.

import { isNetworkName } from '../../core/base/names.ts'
import { isPeerId, type PeerId, peerIdText } from '../../core/identity/peer-id.ts'
import { parsePeerId } from '../../core/identity/peer-id-codec.ts'
import { MAIL_PREKEY_MS } from '../limits.ts'

// The name of a mailbox object consists of the network and the owner's id, so the object can read
// both from its own name. For every device but the first, the slot number is appended.

export interface MailboxAddress {
  readonly network: string
  /** The id of the mailbox, 32 bytes. */
  readonly id: Uint8Array
}

/** Network names cannot contain a slash, so the name can be split unambiguously. */
export function mailboxObjectName(network: string, id: Uint8Array | PeerId, slot = 0): string {
  const owner = typeof id === 'string' ? id : peerIdText(id)
  const suffix = slot === 0 ? '' : `#${slot}`

  return `${network}/${owner}${suffix}`
}

/**
 * Returns undefined if the name is not a mailbox's name, as is the case for the health check's
 * object.
 */
export function parseMailboxName(name: string | null | undefined): MailboxAddress | undefined {
  const withoutSlot = (name ?? '').replace(/#\d+$/, '')
  const [network = '', id = '', ...more] = withoutSlot.split('/')
  if (!isNetworkName(network) || !isPeerId(id) || more.length > 0) {
    return undefined
  }

  return { network, id: parsePeerId(id) }
}

export interface ListedDevice {
  readonly id: string
  readonly name: string
  /** Identifies the login with which the device last connected. */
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
  readonly devices: readonly string[]
  /** Changes whenever a sender needs to fetch the list again. */
  readonly version?: string | undefined
  /** One for each device. It changes if the device has lost its mailbox and got an empty one. */
  readonly mailboxTags?: readonly (string | undefined)[]
  /**
   * True if senders must use mailboxes instead of live connections, because a removed device may
   * still have connections open, on which it could pose as another device.
   */
  readonly isMailOnly?: boolean
  /** True if a device has ever been removed or has signed out. */
  readonly hasRemovals?: boolean
  /** The ids of the latest messages (envelopes) that a device could not decrypt. */
  readonly unreadable?: readonly string[]
}

/** What an identity's first mailbox knows about its devices. */
export interface RosterListing {
  /** The devices by slot, including removed ones. */
  readonly devices: readonly ListedDevice[]
  readonly removedAtMs: number | undefined
  /** The ids of the latest envelopes that a device could not decrypt. */
  readonly unreadable: string[]
}

type DeviceActivity = Pick<ListedDevice, 'id' | 'seenAtMs' | 'isRemoved'>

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

/**
 * A User-Agent header also names the browsers and systems that its own derive from. For example,
 * Edge's includes "Chrome" and "Safari". The more specific patterns therefore come first.
 */
const PROGRAMS = {
  Edge: /Edg/,
  Firefox: /Firefox|FxiOS/,
  Chrome: /Chrome|CriOS/,
  Safari: /Safari/,
  Node: /^(node|undici)/,
}
const SYSTEMS = {
  Android: /Android/,
  iOS: /iPhone|iPad/,
  Windows: /Windows/,
  macOS: /Mac OS/,
  ChromeOS: /CrOS/,
  Linux: /Linux/,
}

/**
 * Returns a name such as 'Firefox on Android'. It uses only fixed words, so a device cannot put its
 * own text in front of the user.
 */
export function deviceName(userAgent: string): string {
  const names = [findMatch(PROGRAMS, userAgent), findMatch(SYSTEMS, userAgent)]
  return names.filter(Boolean).join(' on ') || 'Unknown device'
}

function findMatch(patterns: Record<string, RegExp>, userAgent: string): string | undefined {
  const [name] = Object.entries(patterns).find(([, pattern]) => pattern.test(userAgent)) ?? []
  return name
}

/**
 * Identifies one device of a peer as `<peer>.<device>`, or as just `<peer>` if the peer has no
 * device id. A device id is random, and is formatted like a PeerId.
 */
export type DeviceAddress = string

/** For a peer without a device id, pass the peer's own id as `device`. */
export function deviceAddress(peer: PeerId, device: PeerId): DeviceAddress {
  return device === peer ? peer : `${peer}.${device}`
}

export function splitAddress(address: DeviceAddress): {
  readonly peer: PeerId
  readonly device: PeerId
} {
  const [peer, device = peer] = address.split('.') as [PeerId, PeerId?]
  return { peer, device }
}
