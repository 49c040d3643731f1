// Converts the value that a proposal gives to a key. A value has three forms: the one that the
// application sees, its bytes on the wire, and `SignedProposal.value`. In the last, the values of
// built-in keys are decoded, because the agreement's rules read them. The application's values stay
// encoded, because decoding can make a hostile value many times larger.

import { decodeCbor, encodeCbor } from '../core/base/cbor.ts'
import * as t from '../core/base/codec.ts'
import type { PeerId } from '../core/identity/peer-id.ts'
import { peerIdCodec } from '../core/identity/peer-id-codec.ts'
import { listedMembers } from './epoch.ts'
import { isMemberListKey, isRuleKey } from './keys.ts'
import { MEMBERS_MAX, RULE_VALUE_BYTES_MAX } from './limits.ts'
import { isSorted } from './peer-order.ts'
import type { SignedProposal } from './types.ts'

const PEER_LIST = t.list(peerIdCodec)

/** Converts the application's value to bytes. Everything but a member list becomes CBOR. */
export function encodeValue(key: string, value: unknown): Uint8Array {
  if (isMemberListKey(key)) {
    return t.encode(PEER_LIST, value as PeerId[])
  }

  return encodeCbor([value], 'value')
}

/** Converts bytes to `SignedProposal.value`. Throws a WireError if they are malformed. */
export function toProposalValue(key: string, bytes: Uint8Array): unknown {
  if (isMemberListKey(key)) {
    const peers = t.decode(PEER_LIST, bytes)
    const members = listedMembers({ key, value: peers })
    const isValid = members.length > 0 && members.length <= MEMBERS_MAX && isSorted(members)

    return isValid ? peers : t.badValue()
  }

  const values = decodeCbor(bytes)
  const isTooLarge = isRuleKey(key) && bytes.length > RULE_VALUE_BYTES_MAX
  if (values.length !== 1 || isTooLarge) {
    t.badValue()
  }

  return isRuleKey(key) ? values[0] : bytes
}

/** Returns a proposal's value for the application, as a copy that it may modify. */
export function copyValue({ key, value }: SignedProposal): unknown {
  if (isMemberListKey(key)) {
    return [...(value as string[])]
  }

  // The rules allow only primitive values for these keys, so there is nothing to copy.
  if (isRuleKey(key)) {
    return value
  }

  const [decoded] = decodeCbor(value as Uint8Array)
  return decoded
}
