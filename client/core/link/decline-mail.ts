// A peer with mail greets each endpoint, to learn which device it is. A client without a mailbox
// must answer too, because the peer holds its messages back until then.

import {
  encodeFeatureMessage,
  tryDecodeFeatureMessage,
} from '../../../protocol/core/wire/feature-message.ts'
import type { PeerLink } from './peer-link.ts'

/** Mail's `hello` frame, which here names no device and wants no reply. */
const HELLO = Uint8Array.of(0, 0)

/** Answers the message if it is a greeting that wants a reply, and ignores it otherwise. */
export async function declineIfMail(from: PeerLink, bytes: Uint8Array): Promise<void> {
  const message = tryDecodeFeatureMessage(bytes)
  if (message?.feature !== 'mail') {
    return
  }

  const [kind, wantsReply] = message.bytes
  if (kind === HELLO[0] && wantsReply) {
    const answer = encodeFeatureMessage({ feature: 'mail', bytes: HELLO })
    await from.send('service', answer, { share: 'live' })
  }
}
