// Prepares a persistent identity for one client, once its stored secrets have been decrypted. The
// *root* is the secret seed from which its keys are derived.

import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { FEATURE_KEY_LABEL, identityFromRoot } from '../../../protocol/core/identity/root-key.ts'
import { withDeviceSession } from './device-session.ts'
import { type Identity, withSession } from './identity.ts'
import { storageAfterReplacement } from './key-storage.ts'
import { PassStore } from './pass-store.ts'
import type { Storage } from './storage.ts'
import type { UnlockedIdentity } from './stored-identity.ts'

export interface LoadedIdentity {
  /** The current key, with a new session for this client. */
  readonly identity: Identity
  /** The keys that it has replaced. */
  readonly former: readonly Identity[]
  /** The part of the identity's storage that the current key uses. */
  readonly storage: Storage
  /** Keeps the credentials that edges issue to this key. */
  readonly passes: PassStore
}

export async function loadIdentity(
  suite: Suite,
  { storage: wholeStorage, secrets, signer }: Omit<UnlockedIdentity, 'id'>,
  formerRoots: readonly Uint8Array[],
): Promise<LoadedIdentity> {
  // Features derive their own keys from the feature key, so that they never see the root.
  const withFeatureKey = async (identity: Identity, root: Uint8Array) => ({
    ...identity,
    featureKey: await suite.hash.hmac(root, FEATURE_KEY_LABEL),
  })

  const current = await withDeviceSession(suite, signer, secrets.isOriginal, wholeStorage)
  const identity = await withFeatureKey(current, secrets.root)

  const formerIdentities = await Promise.all(
    formerRoots.map(async (root) => {
      const formerSigner = await identityFromRoot(suite, root)
      return withFeatureKey(await withSession(suite, formerSigner), root)
    }),
  )

  // The current key is among the former ones if it has come back, as it does after the application
  // has once supplied a wrong secret.
  const former = formerIdentities.filter(({ id }) => id !== identity.id)

  const hasHadOtherKeys = formerRoots.length > 0
  const storage = hasHadOtherKeys
    ? await storageAfterReplacement(wholeStorage, identity.id)
    : wholeStorage

  return { identity, former, storage, passes: new PassStore(storage) }
}
