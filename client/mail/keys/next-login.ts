// Provides the keys for mail to a user who has no device, or none that has opened mail. Such mail
// waits at the edge, and goes to the next device that does.
//
// Normally the first message to a device is encrypted to its signed prekey. Here the user's
// long-term sealing key takes its place. Every past and future device of the user can derive that
// key, so no other mail may depend on the resulting session. envelope-writer.ts and
// envelope-reader.ts therefore never store it.
//
// We have only the edge's word that a user has no device, so a dishonest edge could force this
// weaker encryption. That is why send-calls.ts uses it only with `keepForNextLogin`.

import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { openEnvelope } from '../../../protocol/mail/crypto/decryption.ts'
import type { Bundle } from '../../../protocol/mail/crypto/prekey-publication.ts'
import { NO_PREKEYS } from '../../../protocol/mail/crypto/prekeys.ts'
import { deriveSealingSeed, fetchIdentityKeys } from '../../features/users/index.ts'
import type { FeatureHost } from '../../host/index.ts'

/** The hours from which a prekey is valid, after which senders avoid it, and when we erase it. */
const NEVER_EXPIRES = { madeHour: 0, endHour: Infinity, eraseHour: Infinity }

/** Resolves to a bundle of prekeys in which the peer's verified sealing key is the only one. */
export async function fetchSealingBundle(host: FeatureHost, id: PeerId): Promise<Bundle> {
  const { sealingKey: signedPrekey } = await fetchIdentityKeys(host, host.edge, id)

  return {
    kind: 'bundle',
    owner: parsePeerId(id),
    signedPrekey,
    endHour: NEVER_EXPIRES.endHour,
    oneTime: undefined,
  }
}

/** Decrypts an envelope with our sealing key. */
export async function openWithSealingKey(host: FeatureHost, envelope: Uint8Array) {
  const seed = await deriveSealingSeed(host.waypost)

  // We pretend to be a device without sessions, whose only prekey is that key.
  const signed = [{ seed, ...NEVER_EXPIRES }]
  const me = { id: host.self.bytes, prekeys: { ...NO_PREKEYS, signed }, sessionRecords: [] }

  return openEnvelope(host.suite, me, envelope, host.edge.clock.dateMs())
}
