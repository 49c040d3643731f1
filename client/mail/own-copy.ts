// Makes the copy of a message that goes to our own devices (`copyToSelf`).

import * as t from '../../protocol/core/base/codec.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { OWN_COPY } from '../../protocol/mail/envelope-content.ts'
import type { FeatureHost } from '../core/index.ts'
import type { OutgoingMessage } from './tab-messages.ts'

export function createOwnCopy(host: FeatureHost, message: OutgoingMessage): OutgoingMessage {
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
