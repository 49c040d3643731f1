// Labels of HKDF for what a device keeps. They are not in contexts.ts, because a page that keeps no identity does not load them.

import { utf8 } from '../../base/bytes.ts'

/** For the signing key, which the PeerId comes from. */
export const IDENTITY_LABEL = utf8('waypost/1 identity')
/** For the key behind `FeatureHost.secret`. */
export const FEATURE_KEY_LABEL = utf8('waypost/1 feature key')
export const IDENTITY_BACKUP_LABEL = utf8('waypost/1 identity backup')
export const KEPT_IDENTITY_LABEL = utf8('waypost/1 kept identity')
export const STORED_PLACES_LABEL = utf8('waypost/1 stored places')
export const STORED_VALUES_LABEL = utf8('waypost/1 stored values')
