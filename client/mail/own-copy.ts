// Makes the copy of a message that goes to our own tabs and devices (`copyToSelf`).

import * as t from '../../protocol/core/base/codec.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { OWN_COPY } from '../../protocol/mail/envelope-content.ts'
import type { FeatureHost } from '../core/index.ts'
import type { TabContext } from './tab-context.ts'
import type { OutgoingMail } from './tab-messages.ts'

/** The copy is addressed to our own identity. Its data is the original and its recipient. */
export function createOwnCopy(host: FeatureHost, message: OutgoingMail): OutgoingMail {
  const { to, userId, data: original } = message
  return {
    ...message,
    id: toBase64url(host.suite.random(16)),
    to: host.self.id,
    data: t.encode(OWN_COPY, { to, userId, original }),
    userId: undefined,
    formerIds: [],
    keepForNextLogin: false,
  }
}

/** This device's other tabs see the copy just as our other devices do, as mail from ourselves. */
export function showInOtherTabs({ host, userLookups, tabs }: TabContext, copy: OutgoingMail): void {
  const sender = { from: host.self.id, userId: userLookups.ownUserId }
  const { id, data } = copy

  tabs.post({ kind: 'deliver', mail: { ...sender, id, data, via: 'mailbox', isStored: false } })
}
