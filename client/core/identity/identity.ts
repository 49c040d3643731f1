// How one running client identifies itself to peers and to the edge. Several tabs and devices may
// have the same key, so each client also has a random session, which tells it apart from the
// others.

import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { type IdentityKey, SIZES, type Suite } from '../../../protocol/core/crypto/suite.ts'
import { type ConnectionKey, createSession } from '../../../protocol/core/identity/credentials.ts'
import { identityFromSeed, type Signer } from '../../../protocol/core/identity/keys.ts'
import { type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'

/** A signing key, together with the session of one client. */
export interface Identity {
  readonly key: IdentityKey
  /** The peer id, as text. */
  readonly id: PeerId
  /** The peer id, as bytes. */
  readonly bytes: Uint8Array

  /** The session's id, as text. It stays the same across reconnects, and changes with a reload. */
  readonly connectionId: string
  /** The session's id, as bytes. */
  readonly session: Uint8Array
  /** The session's id is derived from this secret, with which we prove that it is ours. */
  readonly sessionSecret: Uint8Array
  /** Signs what this client sends to other peers. */
  readonly connectionKey: ConnectionKey

  // Only an identity that is stored on the device has the next two fields.

  /** Features derive their secrets from this key. */
  readonly featureKey?: Uint8Array
  /**
   * Resolves to true if a current or past connection id of this identity belongs to this device. No
   * two devices get true for the same id.
   */
  readonly isOwnConnection?: ((connectionId: string) => Promise<boolean>) | undefined
}

/**
 * An identity that lasts only as long as its client. It stores nothing, so `release` is a no-op.
 */
export interface EphemeralIdentity {
  readonly identity: Identity
  release(): Promise<void>
}

export async function newIdentity(suite: Suite): Promise<EphemeralIdentity> {
  const seed = suite.random(SIZES.signatureSeed)
  const signer = await identityFromSeed(suite, seed, 'ephemeral')
  seed.fill(0)

  return { identity: await withSession(suite, signer), release: async () => {} }
}

/** Gives a key a new random session. */
export async function withSession(suite: Suite, signer: Signer): Promise<Identity> {
  const { key, id } = signer
  const keys = await createSession(suite, signer)

  return { ...keys, id: peerIdText(id), bytes: id, key, connectionId: toBase64url(keys.session) }
}
