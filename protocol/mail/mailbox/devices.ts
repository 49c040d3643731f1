// Decides which devices of an identity have a mailbox. The functions here are pure: they return a
// new device table and store nothing. Decision 12 (in docs/decisions) explains the design.
//
// A device can lose its slot in two ways. It is replaced when a new device needs the slot, and may
// enrol again like any new device. Or it is removed by the user, and is refused until the user logs
// in there again. The code that stores the device table (durable-objects/mail/device-registry.ts)
// does that refusing.
//
// A login enrols a device even if its page never opens mail. Senders are not told of such a device,
// because it has no prekeys. If they are told of none, they can leave mail in the first mailbox.
//
// Invariants
// 1. A device that is online is never replaced.
// 2. A user's new device needs a recent token, and one no older than that of the last remover.
// 3. Replacements have strictly increasing times, so a client can tell which ones it has reported.
// 4. Mail that waits in the first mailbox goes to the next device that opens mail. A device without
//    mail cannot keep that slot from it, and deletes nothing when it leaves.

import { DAY_MS, HOUR_MS, SECOND_MS } from '../../core/base/units.ts'
import { isFresh } from '../../features/users/directory.ts'
import { MAIL_DEVICES_MAX, MAIL_PREKEY_MS } from '../limits.ts'

// ---- what is stored and listed ------------------------------------------------------------------

/** A device as the device table stores it. */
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
  /** True until the device opens its mailbox. Until then, its slot can change. */
  readonly lacksMail?: boolean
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
  /** True if the identity has devices, but none of them has set up mail. */
  readonly lacksMail?: boolean
  /** The ids of the latest messages (envelopes) that a device could not decrypt. */
  readonly unreadable?: readonly string[]
}

/** The stored facts from which the edge builds a `DeviceList`. */
export interface DeviceSummary {
  /** The devices by slot, including removed ones. */
  readonly devices: readonly StoredDevice[]
  /** The ids of those that should receive mail. */
  readonly activeIds: readonly string[]
  /** When a device was last removed or signed out. Undefined if that has never happened. */
  readonly removedAtMs: number | undefined
  /** The ids of the latest envelopes that a device could not decrypt. */
  readonly unreadable: string[]
}

/** Returns undefined if the device is unknown, or has been removed. */
export function slotOfDevice(
  devices: readonly StoredDevice[],
  deviceId: string,
): number | undefined {
  const slot = devices.findIndex(({ id, isRemoved }) => id === deviceId && !isRemoved)
  return slot < 0 ? undefined : slot
}

/**
 * A page that opens mail usually does so right after its login. Senders wait this long for its
 * prekeys, so that they do not fail or give up forward secrecy for the sake of a moment.
 */
const MAIL_SETUP_MS = 5 * SECOND_MS

/**
 * Leaves out the devices whose prekeys a sender would wait for in vain. The first mailbox stores
 * the table, so there we also notice a page that has opened mail but closed before publishing any.
 */
export function devicesWithMail(
  { devices }: DeviceTable,
  firstMailbox: { readonly hasPrekeys: boolean },
  nowMs: number,
): StoredDevice[] {
  return devices.filter(({ lacksMail, enrolledAtMs }, slot) => {
    if (slot > 0) {
      return !lacksMail
    }

    const mayBeSettingUp = nowMs < enrolledAtMs + MAIL_SETUP_MS
    return mayBeSettingUp || (!lacksMail && firstMailbox.hasPrekeys)
  })
}

type DeviceActivity = Pick<StoredDevice, 'id' | 'seenAtMs' | 'isRemoved'>

/**
 * Returns the devices that should receive mail. That leaves out a device which has been offline so
 * long that its prekeys have expired. We measure that time against the most recently seen device,
 * which is therefore always included.
 */
export function activeDevices(all: readonly DeviceActivity[]): string[] {
  const devices = all.filter(({ isRemoved }) => !isRemoved)
  const latestMs = Math.max(...devices.map(({ seenAtMs }) => seenAtMs))
  return devices.filter(({ seenAtMs }) => latestMs - seenAtMs <= MAIL_PREKEY_MS).map(({ id }) => id)
}

// ---- enrolling and removing ---------------------------------------------------------------------

/** How many replacements are remembered. Older ones are no longer announced or listed. */
export const REPLACEMENTS_MAX = 16

/** A device's last-seen time is only rewritten after this long, to save row writes. */
const SEEN_PRECISION_MS = HOUR_MS

/**
 * For how long a regular device (one that has come back after its first day) is expected back.
 * Without this allowance, a few private windows would displace a phone that was used yesterday.
 */
const REGULAR_ALLOWANCE_MS = 30 * DAY_MS

export interface Replacement {
  readonly atMs: number
  readonly device: StoredDevice
  readonly by: Pick<StoredDevice, 'id' | 'name'>
}

export interface DeviceTable {
  /** A device's index is its slot. */
  readonly devices: readonly StoredDevice[]
  /** The oldest comes first. */
  readonly replacements: readonly Replacement[]
  /**
   * A new device needs a token from this time or later. The Worker refuses older tokens too, but
   * only after its cache has expired.
   */
  readonly tokensFromMs: number
  /** When a device was last removed or signed out. */
  readonly removedAtMs?: number
  /**
   * A device that replaces another inherits its slot's mailbox, which must be emptied first. That
   * mailbox may be another Durable Object, so emptying it can fail and need a retry. These are the
   * new devices whose mailbox has not been emptied yet.
   */
  readonly unclearedIds?: readonly string[]
}

export const EMPTY_DEVICE_TABLE: DeviceTable = { devices: [], replacements: [], tokensFromMs: 0 }

export interface DeviceRequest extends Pick<StoredDevice, 'id' | 'name' | 'loggedInAtMs'> {
  /** When the client's token was issued. Undefined if the client is not a logged-in user. */
  readonly issuedAtMs: number | undefined
  /** The devices that are known to be offline. Only these can be replaced. */
  readonly offlineIds: readonly string[]
  /** False if the device is only logging in. */
  readonly opensMail: boolean
}

export interface DeviceRemoval {
  readonly id: string
  /** When the remover's token was issued, or 0 if that is unknown. */
  readonly issuedAtMs: number
  /** Only a removal by a logged-in user from another device is remembered for good. */
  readonly removedBy: 'itself' | 'user-on-other-device' | 'peer-without-login'
}

/**
 * `device-removed` comes from the code that stores the device table, and the other two from here.
 */
export type DeviceRefusal = 'device-removed' | 'token-stale' | 'too-many-devices'

interface Enrolled {
  readonly slot: number
  /** The same object as before if nothing needs to be stored. */
  readonly table: DeviceTable
  /** True if the device has opened mail for the first time with this request. */
  readonly isNewToMail?: boolean
}

export type Enrolment =
  | { readonly kind: 'refused'; readonly reason: DeviceRefusal }
  /** The device already had a slot, or has got one that was never used. */
  | (Enrolled & { readonly kind: 'known' | 'added' })
  /** The slot belonged to a removed device, whose mailbox was emptied at the removal. */
  | (Enrolled & { readonly kind: 'reused' })
  | (Enrolled & { readonly kind: 'replaced'; readonly replacement: Replacement })

/** Finds a slot for a device. Do not call this for one that is still barred by its removal. */
export function enrolDevice(table: DeviceTable, request: DeviceRequest, nowMs: number): Enrolment {
  const enrolment = findSlot(table, request, nowMs)
  if (enrolment.kind === 'refused' || !request.opensMail) {
    return enrolment
  }

  return { ...enrolment, ...openMail(enrolment) }
}

/** A device that is new to mail takes the first slot, unless another uses that (invariant 4). */
function openMail({ table, slot }: Enrolled): Enrolled {
  const { lacksMail, ...device } = table.devices[slot] as StoredDevice
  if (!lacksMail) {
    return { table, slot }
  }

  const first = table.devices[0] as StoredDevice
  const isFirstSlotFree = first.isRemoved || !usesMailbox(table, first)
  if (!isFirstSlotFree || table.unclearedIds?.includes(device.id)) {
    return { table: withDevice(table, slot, device), slot, isNewToMail: true }
  }

  const swapped = withDevice(withDevice(table, slot, first), 0, device)
  return { table: swapped, slot: 0, isNewToMail: true }
}

/** True if the device's mailbox may hold its own mail, or that of a device that it has replaced. */
export function usesMailbox({ unclearedIds = [] }: DeviceTable, device: StoredDevice): boolean {
  return !device.lacksMail || unclearedIds.includes(device.id)
}

function findSlot(table: DeviceTable, request: DeviceRequest, nowMs: number): Enrolment {
  const { devices, replacements } = table
  const { id, name, loggedInAtMs, issuedAtMs } = request

  const known = devices.find((device) => device.id === id && !device.isRemoved)
  if (known !== undefined) {
    return updateKnownDevice(table, known, request, nowMs)
  }

  // A user's new device needs a token that was issued just now, and not before `tokensFromMs`.
  // Otherwise a removed device could use its old token to enrol under another id.
  if (issuedAtMs !== undefined && !isFresh(issuedAtMs, nowMs, table.tokensFromMs)) {
    return { kind: 'refused', reason: 'token-stale' }
  }

  // A private browser window never returns with the same device id. So a device that comes back
  // after it was replaced counts as regular at once, which makes it less likely to be replaced
  // again.
  const isRegular = replacements.some(({ device }) => device.id === id)
  const times = { loggedInAtMs, enrolledAtMs: nowMs, seenAtMs: nowMs }
  const newcomer = { id, name, ...times, isRegular, lacksMail: true }

  // A removed device that comes back takes its own slot, so that no id is listed twice.
  const ownSlot = devices.findIndex((device) => device.id === id)
  const vacantSlot = ownSlot >= 0 ? ownSlot : devices.findIndex(({ isRemoved }) => isRemoved)
  if (vacantSlot >= 0) {
    return { kind: 'reused', slot: vacantSlot, table: withDevice(table, vacantSlot, newcomer) }
  }

  if (devices.length < MAIL_DEVICES_MAX) {
    const slot = devices.length
    return { kind: 'added', slot, table: withDevice(table, slot, newcomer) }
  }

  return replaceOfflineDevice(table, newcomer, request.offlineIds, nowMs)
}

/** A device that has a slot keeps it. We only update its login, and when it was last seen. */
function updateKnownDevice(
  table: DeviceTable,
  known: StoredDevice,
  { loggedInAtMs }: DeviceRequest,
  nowMs: number,
): Enrolment {
  const slot = table.devices.indexOf(known)
  const wasSeenRecently = nowMs - known.seenAtMs < SEEN_PRECISION_MS
  if (wasSeenRecently && known.loggedInAtMs === loggedInAtMs) {
    return { kind: 'known', slot, table }
  }

  const isRegular = known.isRegular || nowMs - known.enrolledAtMs >= DAY_MS
  const updated = { ...known, loggedInAtMs, seenAtMs: nowMs, isRegular }
  return { kind: 'known', slot, table: withDevice(table, slot, updated) }
}

/** Makes room in a full list, by replacing the offline device that is least likely to come back. */
function replaceOfflineDevice(
  table: DeviceTable,
  newcomer: StoredDevice,
  offlineIds: readonly string[],
  nowMs: number,
): Enrolment {
  const { devices, replacements } = table
  const { id, name } = newcomer

  const [replaced] = devices
    .filter((device) => offlineIds.includes(device.id))
    .sort((one, other) => expectedUntilMs(one) - expectedUntilMs(other))
  if (replaced === undefined) {
    return { kind: 'refused', reason: 'too-many-devices' }
  }

  const slot = devices.indexOf(replaced)
  // The time must be later than that of the previous replacement (invariant 3).
  const atMs = Math.max(nowMs, (replacements.at(-1)?.atMs ?? 0) + 1)
  const replacement = { atMs, device: replaced, by: { id, name } }
  const otherUncleared = unclearedExcept(table, replaced.id)
  const withReplacement = {
    ...table,
    replacements: [...replacements, replacement].slice(-REPLACEMENTS_MAX),
    unclearedIds: usesMailbox(table, replaced) ? [...otherUncleared, id] : otherUncleared,
  }

  return {
    kind: 'replaced',
    slot,
    replacement,
    table: withDevice(withReplacement, slot, newcomer),
  }
}

/** Records that a device's mailbox no longer holds the mail of the device that it replaced. */
export function markMailboxCleared(table: DeviceTable, id: string): DeviceTable {
  return { ...table, unclearedIds: unclearedExcept(table, id) }
}

/** Returns the device table's `unclearedIds` without this device. */
function unclearedExcept({ unclearedIds = [] }: DeviceTable, id: string): string[] {
  return unclearedIds.filter((unclearedId) => unclearedId !== id)
}

/** Ranks a device for replacement. The one with the earliest time is replaced first. */
function expectedUntilMs({ seenAtMs, isRegular }: StoredDevice): number {
  return isRegular ? seenAtMs + REGULAR_ALLOWANCE_MS : seenAtMs
}

function withDevice(table: DeviceTable, slot: number, device: StoredDevice): DeviceTable {
  return { ...table, devices: table.devices.toSpliced(slot, 1, device) }
}

/**
 * Marks a device as removed, whether it has a slot or has been replaced. From then on, a new device
 * needs a token at least as recent as the remover's. That also applies if the device has already
 * signed itself out, because it may have kept its token.
 */
export function removeDevice(
  table: DeviceTable,
  { id, issuedAtMs }: Pick<DeviceRemoval, 'id' | 'issuedAtMs'>,
  nowMs: number,
): DeviceTable {
  const known = [...table.devices, ...table.replacements.map(({ device }) => device)]
  if (!known.some((device) => device.id === id)) {
    return table
  }

  const markIfTarget = (device: StoredDevice) =>
    device.id === id ? { ...device, isRemoved: true, seenAtMs: nowMs } : device

  return {
    devices: table.devices.map(markIfTarget),
    replacements: table.replacements.map((replacement) => ({
      ...replacement,
      device: markIfTarget(replacement.device),
    })),
    tokensFromMs: Math.max(table.tokensFromMs, issuedAtMs),
    removedAtMs: nowMs,
    unclearedIds: unclearedExcept(table, id),
  }
}

/**
 * Returns all devices that have not been removed: those with a slot, followed by the replaced ones,
 * which can still come back.
 */
export function unremovedDevices({ devices, replacements }: DeviceTable) {
  const replaced = replacements
    .map(({ device, atMs }) => ({ ...device, replacedAtMs: atMs }))
    .reverse()
  const all: (StoredDevice & { replacedAtMs?: number })[] = [...devices, ...replaced]

  // A device that was replaced and has come back occurs twice. Only its first entry counts.
  const isFirstEntry = (device: StoredDevice) => device === all.find(({ id }) => id === device.id)
  return all.filter((device) => !device.isRemoved && isFirstEntry(device))
}

/** Returns the replacements that have happened since the device in this slot first enrolled. */
export function replacementsFor(table: DeviceTable, slot: number): Replacement[] {
  const current = table.devices[slot]
  if (current === undefined) {
    return []
  }

  // If the device was itself replaced and has come back, we count from its earlier enrolment.
  const ownReplacement = table.replacements.find(({ device }) => device.id === current.id)
  const sinceMs = (ownReplacement?.device ?? current).enrolledAtMs

  return table.replacements.filter(({ atMs }) => atMs >= sinceMs)
}

// ---- naming a device for the user's list --------------------------------------------------------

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
