// Encrypts and decrypts mail for a user who has no device (`keepForNextLogin`).
//
// Normally the first message to a device is encrypted to a *signed prekey*, a short-lived public
// key that the device has published. Here the user's long-term *sealing key* takes its place. The
// message waits in the user's first mailbox, which the next device takes over.
//
// Every past and future device of the user can derive the sealing key. Both sides therefore discard
// the resulting session at once, so that no other mail depends on it.
//
// We have only the edge's word that a user has no device, so a dishonest edge could force this
// weaker encryption. That is why the sender must opt in, unless the application's server holds the
// users' keys anyway.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { openEnvelope } from '../../protocol/mail/crypto/decryption.ts'
import type { Bundle } from '../../protocol/mail/crypto/prekey-publication.ts'
import { NO_PREKEYS } from '../../protocol/mail/crypto/prekeys.ts'
import type { FeatureHost } from '../core/index.ts'
import { deriveSealingSeed, fetchKeys } from '../users/index.ts'

/** Resolves to a bundle of prekeys in which the peer's verified sealing key is the only one. */
export async function sealingBundle(host: FeatureHost, id: PeerId): Promise<Bundle> {
  const record = { id, userId: id, previousIds: [] }
  const { sealingKey: signedPrekey } = await fetchKeys(host, host.edge, record)

  return {
    kind: 'bundle',
    owner: parsePeerId(id),
    signedPrekey,
    endHour: Infinity,
    oneTime: undefined,
  }
}

/**
 * Decrypts an envelope with our sealing key. The caller must not store the returned session record
 * or prekeys.
 */
export async function openWithSealingKey(host: FeatureHost, envelope: Uint8Array) {
  const seed = await deriveSealingSeed(host)

  // We pretend to be a device without sessions, whose only prekey is that key and never expires.
  const signed = [{ seed, madeHour: 0, endHour: Infinity, eraseHour: Infinity }]
  const me = { id: host.self.bytes, prekeys: { ...NO_PREKEYS, signed }, sessionRecords: [] }

  return openEnvelope(host.suite, me, envelope, host.edge.clock.dateMs())
}
