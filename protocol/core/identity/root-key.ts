// The root seed of a persistent identity, and the labels of the keys that depend on it. They are
// separate from keys.ts, so that a page without a persistent identity does not download them.

import { utf8 } from '../base/formats/bytes.ts'
import { checkSize, SIZES, type Suite } from '../crypto/suite.ts'
import { identityFromSeed, type Signer } from './keys.ts'

/** Derives the signing key of a persistent identity from its root seed. */
export const IDENTITY_LABEL = /* @__PURE__ */ utf8('waypost/1 identity')
/** The salt that turns an application's secret into a root seed. */
export const IDENTITY_SECRET_LABEL = /* @__PURE__ */ utf8('waypost/1 identity secret')
/** Derives the key behind `FeatureHost.secret`. */
export const FEATURE_KEY_LABEL = /* @__PURE__ */ utf8('waypost/1 feature key')
export const IDENTITY_BACKUP_LABEL = /* @__PURE__ */ utf8('waypost/1 identity backup')
export const PERSISTENT_IDENTITY_LABEL = /* @__PURE__ */ utf8('waypost/1 persistent identity')
export const STORED_KEYS_LABEL = /* @__PURE__ */ utf8('waypost/1 stored keys')
export const STORED_VALUES_LABEL = /* @__PURE__ */ utf8('waypost/1 stored values')

/**
 * A persistent identity derives its signing key from a root seed, which is what a backup contains.
 * Prekeys and session keys are never derived from the root seed, because forward secrecy requires
 * that they can be erased.
 */
export const ROOT_SEED_BYTES = 32

export async function identityFromRoot(
  suite: Pick<Suite, 'hash' | 'signatures'>,
  root: Uint8Array,
): Promise<Signer> {
  checkSize(root, ROOT_SEED_BYTES)
  const seed = await suite.hash.expand(root, IDENTITY_LABEL, SIZES.signatureSeed)
  const identity = await identityFromSeed(suite, seed)
  seed.fill(0)

  return identity
}
