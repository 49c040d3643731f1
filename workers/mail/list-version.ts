// The version of an identity's device list. A sender names it with each put, and so needs to fetch
// the list only when it has changed.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { activeDevices } from '../../protocol/mail/mailbox/devices.ts'
import { hash } from '../core/admission-context.ts'
import type { MailboxStub } from './admission.ts'

const TAG_BYTES = 9

export async function tagListing({
  all,
  removedAtMs,
  unreadable,
}: Awaited<ReturnType<MailboxStub['listing']>>) {
  // A device that was replaced and has come back has the same id, but an empty mailbox.
  const mailboxTags = await Promise.all(
    activeDevices(all).map((id) =>
      shortHash([id, all.find((each) => each.id === id)?.enrolledAtMs]),
    ),
  )

  const version = await shortHash([mailboxTags, removedAtMs, unreadable.at(-1)])
  return { mailboxTags, version }
}

async function shortHash(value: unknown): Promise<string> {
  const digest = await hash.sha256(utf8(JSON.stringify(value)))
  return toBase64url(digest.subarray(0, TAG_BYTES))
}
