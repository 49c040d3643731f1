// Computes the version of an identity's device list. A sender names it whenever it stores mail, and
// so needs to fetch the list only when it has changed.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { activeDevices, type RosterSummary } from '../../protocol/mail/mailbox/devices.ts'
import { hash } from '../core/admission-context.ts'

const TAG_BYTES = 9

/** Returns the list's version, and a tag for the mailbox of each active device. */
export async function tagListing({ devices, removedAtMs, unreadable }: RosterSummary) {
  // A device that was replaced and has come back has the same id, but an empty mailbox.
  const tagMailbox = (id: string) => {
    const enrolledAtMs = devices.find((device) => device.id === id)?.enrolledAtMs
    return shortHash([id, enrolledAtMs])
  }

  const mailboxTags = await Promise.all(activeDevices(devices).map(tagMailbox))

  // A new report of an unreadable message also makes senders fetch the list, which includes it.
  const version = await shortHash([mailboxTags, removedAtMs, unreadable.at(-1)])
  return { mailboxTags, version }
}

async function shortHash(value: unknown): Promise<string> {
  const digest = await hash.sha256(utf8(JSON.stringify(value)))
  return toBase64url(digest.subarray(0, TAG_BYTES))
}
