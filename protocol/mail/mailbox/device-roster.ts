// Decides which devices of an identity have a mailbox. The list of these devices is the *roster*.
// The functions here are pure: they return a new roster, which the caller stores. Decision 12
// (in docs/decisions) explains the design.
//
// An identity has a few *slots*, each with one mailbox. A device can lose its slot in two ways. It
// is *replaced* when a new device needs the slot, and may enrol again like any new device. It is
// *removed* by the user, and is refused until the user logs in there again.
//
// Invariants
// 1. A device that is online is never replaced.
// 2. A user's device gets a slot only with a fresh token from after the last removal.
// 3. Replacements have strictly increasing times, so a client can tell which ones it has reported.

import { DAY_MS, HOUR_MS } from '../../core/base/units.ts'
import { isFresh } from '../../users/token-rules.ts'
import { MAIL_DEVICES_MAX } from '../limits.ts'
import type { ListedDevice } from './devices.ts'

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
  readonly device: ListedDevice
  readonly by: Pick<ListedDevice, 'id' | 'name'>
}

export interface DeviceRoster {
  /** A device's index is its slot. */
  readonly devices: readonly ListedDevice[]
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

export const EMPTY_ROSTER: DeviceRoster = { devices: [], replacements: [], tokensFromMs: 0 }

export interface DeviceRequest extends Pick<ListedDevice, 'id' | 'name' | 'loggedInAtMs'> {
  /** When the caller's token was issued. Undefined unless the caller is a logged-in user. */
  readonly issuedAtMs: number | undefined
  /** The devices that are known to be offline. Only these can be replaced. */
  readonly offlineIds: readonly string[]
}

export interface DeviceRemoval {
  readonly id: string
  /** When the caller's token was issued, or 0 if that is unknown. */
  readonly issuedAtMs: number
  /** True if the device is signing itself out. */
  readonly isSelf: boolean
  /** True if the caller is a logged-in user. */
  readonly isUser: boolean
}

export type DeviceRefusal = 'device-removed' | 'token-stale' | 'too-many-devices'

interface Enrolled {
  readonly slot: number
  /** The same object as before if nothing needs to be stored. */
  readonly roster: DeviceRoster
}

export type Enrolment =
  | { readonly kind: 'refused'; readonly reason: DeviceRefusal }
  /** `reused` means that the slot used to belong to a device that has been removed. */
  | (Enrolled & { readonly kind: 'known' | 'added' | 'reused' })
  | (Enrolled & { readonly kind: 'replaced'; readonly replacement: Replacement })

/** Finds a slot for a device. The caller has checked that no removal keeps the device out. */
export function enrolDevice(
  roster: DeviceRoster,
  request: DeviceRequest,
  nowMs: number,
): Enrolment {
  const { devices, replacements } = roster
  const { id, name, loggedInAtMs, issuedAtMs } = request

  const known = devices.find((device) => device.id === id && !device.isRemoved)
  if (known !== undefined) {
    return updateKnownDevice(roster, known, request, nowMs)
  }

  // A user's new device needs a fresh token, so that a removed one cannot enrol under another id.
  if (issuedAtMs !== undefined && !isFresh(issuedAtMs, nowMs, roster.tokensFromMs)) {
    return { kind: 'refused', reason: 'token-stale' }
  }

  // A private browser window never returns with the same device id. So a device that comes back
  // after it was replaced counts as regular at once, which makes it less likely to be replaced
  // again.
  const isRegular = replacements.some(({ device }) => device.id === id)
  const newcomer = { id, name, loggedInAtMs, enrolledAtMs: nowMs, seenAtMs: nowMs, isRegular }

  // A removed device that comes back takes its own slot, so that no id is listed twice.
  const ownSlot = devices.findIndex((device) => device.id === id)
  const vacantSlot = ownSlot >= 0 ? ownSlot : devices.findIndex(({ isRemoved }) => isRemoved)
  if (vacantSlot >= 0) {
    return { kind: 'reused', slot: vacantSlot, roster: withDevice(roster, vacantSlot, newcomer) }
  }

  if (devices.length < MAIL_DEVICES_MAX) {
    const slot = devices.length
    return { kind: 'added', slot, roster: withDevice(roster, slot, newcomer) }
  }

  return replaceOfflineDevice(roster, newcomer, request.offlineIds, nowMs)
}

/** A device that has a slot keeps it. We only update its login, and when it was last seen. */
function updateKnownDevice(
  roster: DeviceRoster,
  known: ListedDevice,
  { loggedInAtMs }: DeviceRequest,
  nowMs: number,
): Enrolment {
  const slot = roster.devices.indexOf(known)
  const wasSeenRecently = nowMs - known.seenAtMs < SEEN_PRECISION_MS
  if (wasSeenRecently && known.loggedInAtMs === loggedInAtMs) {
    return { kind: 'known', slot, roster }
  }

  const isRegular = known.isRegular || nowMs - known.enrolledAtMs >= DAY_MS
  const updated = { ...known, loggedInAtMs, seenAtMs: nowMs, isRegular }
  return { kind: 'known', slot, roster: withDevice(roster, slot, updated) }
}

/** Makes room in a full list, by replacing the offline device that is least likely to come back. */
function replaceOfflineDevice(
  roster: DeviceRoster,
  newcomer: ListedDevice,
  offlineIds: readonly string[],
  nowMs: number,
): Enrolment {
  const { devices, replacements } = roster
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
  const withReplacement = {
    ...roster,
    replacements: [...replacements, replacement].slice(-REPLACEMENTS_MAX),
    unclearedIds: [...unclearedExcept(roster, replaced.id), id],
  }

  return {
    kind: 'replaced',
    slot,
    replacement,
    roster: withDevice(withReplacement, slot, newcomer),
  }
}

/** Returns the roster's `unclearedIds` without this device. */
export function unclearedExcept({ unclearedIds = [] }: DeviceRoster, id: string): string[] {
  return unclearedIds.filter((unclearedId) => unclearedId !== id)
}

/** Ranks a device for replacement. The one with the earliest time is replaced first. */
function expectedUntilMs({ seenAtMs, isRegular }: ListedDevice): number {
  return isRegular ? seenAtMs + REGULAR_ALLOWANCE_MS : seenAtMs
}

function withDevice(roster: DeviceRoster, slot: number, device: ListedDevice): DeviceRoster {
  return { ...roster, devices: roster.devices.toSpliced(slot, 1, device) }
}

/**
 * Marks a device as removed, whether it has a slot or has been replaced. From then on, a new device
 * needs a token at least as recent as the caller's. That also applies if the device has already
 * signed itself out, because it may have kept its token.
 */
export function removeDevice(
  roster: DeviceRoster,
  { id, issuedAtMs }: DeviceRemoval,
  nowMs: number,
): DeviceRoster {
  const known = [...roster.devices, ...roster.replacements.map(({ device }) => device)]
  if (!known.some((device) => device.id === id)) {
    return roster
  }

  const markIfRemoved = (device: ListedDevice) =>
    device.id === id ? { ...device, isRemoved: true, seenAtMs: nowMs } : device

  return {
    devices: roster.devices.map(markIfRemoved),
    replacements: roster.replacements.map((replacement) => ({
      ...replacement,
      device: markIfRemoved(replacement.device),
    })),
    tokensFromMs: Math.max(roster.tokensFromMs, issuedAtMs),
    removedAtMs: nowMs,
    unclearedIds: unclearedExcept(roster, id),
  }
}

/**
 * Returns the devices that the user can remove: those with a slot, followed by the replaced ones,
 * which could otherwise come back.
 */
export function removableDevices({ devices, replacements }: DeviceRoster) {
  const replaced = replacements
    .map(({ device, atMs }) => ({ ...device, replacedAtMs: atMs }))
    .reverse()
  const all: (ListedDevice & { replacedAtMs?: number })[] = [...devices, ...replaced]

  // A device that was replaced and has come back occurs twice. Only its first entry counts.
  const isFirstEntry = (device: ListedDevice) => device === all.find(({ id }) => id === device.id)
  return all.filter((device) => !device.isRemoved && isFirstEntry(device))
}

/** Returns the replacements that have happened since the device in this slot first enrolled. */
export function replacementsFor(roster: DeviceRoster, slot: number): Replacement[] {
  const current = roster.devices[slot]
  if (current === undefined) {
    return []
  }

  // If the device was itself replaced and has come back, we count from its earlier enrolment.
  const ownReplacement = roster.replacements.find(({ device }) => device.id === current.id)
  const sinceMs = (ownReplacement?.device ?? current).enrolledAtMs

  return roster.replacements.filter(({ atMs }) => atMs >= sinceMs)
}
