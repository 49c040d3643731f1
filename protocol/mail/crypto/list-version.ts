// Derives the version of a device list, and checks a put against the current list.

import { utf8 } from '../../core/base/formats/bytes.ts'
import { toBase64url } from '../../core/base/formats/encoding.ts'
import type { Hash } from '../../core/crypto/suite.ts'
import { type DeviceSummary, slotOfDevice } from '../mailbox/devices.ts'

const TAG_BYTES = 9

/**
 * Returns a tag for the mailbox of each active device, and the version of the device list. A sender
 * names that in every put, and so needs to fetch the list only when it has changed.
 */
export async function tagListing(
  hash: Hash,
  { devices, activeIds, removedAtMs, unreadable }: DeviceSummary,
) {
  // A device that was replaced and has come back has the same id, but an empty mailbox.
  const tagMailbox = (id: string) => {
    const enrolledAtMs = devices.find((device) => device.id === id)?.enrolledAtMs
    return shortHash(hash, [id, enrolledAtMs])
  }

  const mailboxTags = await Promise.all(activeIds.map(tagMailbox))

  // The version has two halves, so that a put can tell which of them has changed.
  const devicesTag = await shortHash(hash, [mailboxTags, removedAtMs])
  const unreadableTag = await shortHash(hash, unreadable.slice(-1))
  return { mailboxTags, devicesTag, version: devicesTag + unreadableTag }
}

async function shortHash(hash: Hash, value: unknown): Promise<string> {
  const digest = await hash.sha256(utf8(JSON.stringify(value)))
  return toBase64url(digest.subarray(0, TAG_BYTES))
}

/** Where a sender wants its envelopes to go. Without a `device`, that is the first mailbox. */
export interface PutTarget {
  readonly device: string | undefined
  readonly listVersion: string | undefined
}

export type PutRoute =
  | { readonly kind: 'slot'; readonly slot: number; readonly hasNewUnreadable: boolean }
  | { readonly kind: 'unknownDevice' }
  | { readonly kind: 'devicesChanged' }

/**
 * Finds the mailbox for a put. A sender encrypts one envelope for each device, so with an outdated
 * list it would miss a new device or write to a removed one.
 *
 * A new report of an unreadable envelope must not refuse the put, because any sender can cause such
 * reports. The sender is told of it, and fetches the list afterwards.
 */
export async function routePut(
  hash: Hash,
  listing: DeviceSummary,
  { device, listVersion }: PutTarget,
): Promise<PutRoute> {
  let hasNewUnreadable = false

  if (listVersion !== undefined) {
    if (listing.devices.every(({ isRemoved }) => isRemoved)) {
      return { kind: 'unknownDevice' }
    }

    const { devicesTag, version } = await tagListing(hash, listing)
    if (!listVersion.startsWith(devicesTag)) {
      return { kind: 'devicesChanged' }
    }

    hasNewUnreadable = listVersion !== version
  }

  const slot = device === undefined ? 0 : slotOfDevice(listing.devices, device)
  return slot === undefined ? { kind: 'unknownDevice' } : { kind: 'slot', slot, hasNewUnreadable }
}
