// Decides which devices of an identity have a mailbox. The functions here are pure: they return a
// new roster and store nothing. Decision 12 (in docs/decisions) explains the design.
//
// A device can lose its slot in two ways. It is replaced when a new device needs the slot, and may
// enrol again like any new device. Or it is removed by the user, and is refused until the user logs
// in there again. The code that stores the roster (durable-objects/mail/device-registry.ts) does
// that refusing.
//
// Invariants
// 1. A device that is online is never replaced.
// 2. A user's new device needs a recent token, and one no older than that of the last remover.
// 3. Replacements have strictly increasing times, so a client can tell which ones it has reported.

import { DAY_MS, HOUR_MS } from '../../core/base/units.ts'
import { isFresh } from '../../users/token-rules.ts'
import { MAIL_DEVICES_MAX } from '../limits.ts'
import type { StoredDevice } from './devices.ts'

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

export interface DeviceRoster {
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

export const EMPTY_ROSTER: DeviceRoster = { devices: [], replacements: [], tokensFromMs: 0 }

export interface DeviceRequest extends Pick<StoredDevice, 'id' | 'name' | 'loggedInAtMs'> {
  /** When the client's token was issued. Undefined if the client is not a logged-in user. */
  readonly issuedAtMs: number | undefined
  /** The devices that are known to be offline. Only these can be replaced. */
  readonly offlineIds: readonly string[]
}

export interface DeviceRemoval {
  readonly id: string
  /** When the remover's token was issued, or 0 if that is unknown. */
  readonly issuedAtMs: number
  /** Only a removal by a logged-in user from another device is remembered for good. */
  readonly removedBy: 'itself' | 'user-on-other-device' | 'peer-without-login'
}

/** `device-removed` comes from the code that stores the roster, and the other two from here. */
export type DeviceRefusal = 'device-removed' | 'token-stale' | 'too-many-devices'

interface Enrolled {
  readonly slot: number
  /** The same object as before if nothing needs to be stored. */
  readonly roster: DeviceRoster
}

export type Enrolment =
  | { readonly kind: 'refused'; readonly reason: DeviceRefusal }
  /** The device already had a slot, or has got one that was never used. */
  | (Enrolled & { readonly kind: 'known' | 'added' })
  /** The slot belonged to a removed device, whose mailbox was emptied at the removal. */
  | (Enrolled & { readonly kind: 'reused' })
  | (Enrolled & { readonly kind: 'replaced'; readonly replacement: Replacement })

/** Finds a slot for a device. Do not call this for one that is still barred by its removal. */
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

  // A user's new device needs a token that was issued just now, and not before `tokensFromMs`.
  // Otherwise a removed device could use its old token to enrol under another id.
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
  known: StoredDevice,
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
  newcomer: StoredDevice,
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

/** Records that a device's mailbox no longer holds the mail of the device that it replaced. */
export function markMailboxCleared(roster: DeviceRoster, id: string): DeviceRoster {
  return { ...roster, unclearedIds: unclearedExcept(roster, id) }
}

/** Returns the roster's `unclearedIds` without this device. */
function unclearedExcept({ unclearedIds = [] }: DeviceRoster, id: string): string[] {
  return unclearedIds.filter((unclearedId) => unclearedId !== id)
}

/** Ranks a device for replacement. The one with the earliest time is replaced first. */
function expectedUntilMs({ seenAtMs, isRegular }: StoredDevice): number {
  return isRegular ? seenAtMs + REGULAR_ALLOWANCE_MS : seenAtMs
}

function withDevice(roster: DeviceRoster, slot: number, device: StoredDevice): DeviceRoster {
  return { ...roster, devices: roster.devices.toSpliced(slot, 1, device) }
}

/**
 * Marks a device as removed, whether it has a slot or has been replaced. From then on, a new device
 * needs a token at least as recent as the remover's. That also applies if the device has already
 * signed itself out, because it may have kept its token.
 */
export function removeDevice(
  roster: DeviceRoster,
  { id, issuedAtMs }: Pick<DeviceRemoval, 'id' | 'issuedAtMs'>,
  nowMs: number,
): DeviceRoster {
  const known = [...roster.devices, ...roster.replacements.map(({ device }) => device)]
  if (!known.some((device) => device.id === id)) {
    return roster
  }

  const markIfTarget = (device: StoredDevice) =>
    device.id === id ? { ...device, isRemoved: true, seenAtMs: nowMs } : device

  return {
    devices: roster.devices.map(markIfTarget),
    replacements: roster.replacements.map((replacement) => ({
      ...replacement,
      device: markIfTarget(replacement.device),
    })),
    tokensFromMs: Math.max(roster.tokensFromMs, issuedAtMs),
    removedAtMs: nowMs,
    unclearedIds: unclearedExcept(roster, id),
  }
}

/**
 * Returns all devices that have not been removed: those with a slot, followed by the replaced ones,
 * which can still come back.
 */
export function unremovedDevices({ devices, replacements }: DeviceRoster) {
  const replaced = replacements
    .map(({ device, atMs }) => ({ ...device, replacedAtMs: atMs }))
    .reverse()
  const all: (StoredDevice & { replacedAtMs?: number })[] = [...devices, ...replaced]

  // A device that was replaced and has come back occurs twice. Only its first entry counts.
  const isFirstEntry = (device: StoredDevice) => device === all.find(({ id }) => id === device.id)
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
