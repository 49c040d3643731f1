// An *agreement* is a map of keys and values that its members change by voting. This file says
// which keys have a special meaning, and checks the keys and values that the application proposes.
//
// - `founding` creates the agreement, and `members` replaces its list of members.
// - The *rule keys* have small values that the agreement's own rules read. They are `owner`,
//   `ban/…`, `role/…`, and the *housekeeping keys* `device/…` and `withdrawn/…`.
// - Keys that begin with `waypost/` belong to other features, such as the DAG.
// - In a network's agreement, `supernodes` lists the peers that are preferred as hubs.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { isPeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  isFeatureKey,
  isHousekeepingKey,
  isRuleKey,
} from '../../../protocol/features/agreement/keys.ts'
import type { Ledger } from '../../../protocol/features/agreement/ledger.ts'
import {
  RULE_VALUE_BYTES_MAX,
  VALUE_BYTES_MAX,
} from '../../../protocol/features/agreement/limits.ts'
import { encodeValue } from '../../../protocol/features/agreement/values.ts'
import { objectionError } from './errors.ts'

const KEY_BYTES_MAX = 255

export const isSupernodesKey = (key: string, ledger: Ledger): boolean =>
  key === 'supernodes' && ledger.isNetworkWide

/** Returns true if a decision on this key gives a peer power over others, or takes it away. */
export const isPrivilegedKey = (key: string, ledger: Ledger): boolean =>
  key === 'members' || isRuleKey(key) || isSupernodesKey(key, ledger)

export const isPeerList = (value: unknown): value is string[] =>
  Array.isArray(value) && value.every(isPeerId)

/** Throws if the key is malformed or reserved, or if the value is too large. */
export function checkProposal(key: string, value: unknown): void {
  if (typeof key !== 'string') {
    throw new TypeError('propose: the key must be a string')
  }

  if (key === '' || !key.isWellFormed() || utf8(key).length > KEY_BYTES_MAX) {
    throw new RangeError(`propose: the key must be text of 1 to ${KEY_BYTES_MAX} bytes`)
  }

  if (key === 'members' || key === 'founding') {
    throw new RangeError(`propose: the key '${key}' is reserved; use updateMembers()`)
  }

  if (isHousekeepingKey(key) || isFeatureKey(key)) {
    throw new RangeError(
      "propose: keys that begin with 'device/', 'withdrawn/' or 'waypost/' are reserved",
    )
  }

  const valueBytes = encodeValue(key, value).length

  // No valid value of a rule key is this large, so the error lists what these keys accept.
  if (isRuleKey(key) && valueBytes > RULE_VALUE_BYTES_MAX) {
    throw objectionError('invalid', key)
  }

  if (valueBytes > VALUE_BYTES_MAX) {
    throw new WaypostError('too-large', `the value is larger than ${VALUE_BYTES_MAX} bytes`, {
      hint: 'Store it with `dht.put`, and propose its CID.',
    })
  }
}
