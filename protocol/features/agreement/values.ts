// A proposal asks the members of an agreement to set a key to a value. This file converts that
// value between the application, the wire, and the field `SignedProposal.value`.
//
// What that field holds depends on the kind of key:
// - A *member list* key (`founding` or `members`) has an array of peer ids.
// - A *rule* key, such as `owner`, has a small decoded value that the agreement's rules read.
// - An application's key has the encoded bytes, because decoding can make a hostile value many
//   times larger.

import { decodeCbor, encodeCbor } from '../../core/base/formats/cbor.ts'
import * as t from '../../core/base/formats/codec.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { peerIdCodec } from '../../core/identity/peer-id-codec.ts'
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
    return decodeMemberList(key, bytes)
  }

  if (isRuleKey(key)) {
    const value = decodeSingleValue(bytes)
    if (bytes.length > RULE_VALUE_BYTES_MAX) {
      t.badValue()
    }

    return value
  }

  // An application's value is decoded only to check that it is well-formed.
  decodeSingleValue(bytes)
  return bytes
}

/** Like the decoders, `t.badValue` throws a WireError. */
function decodeMemberList(key: string, bytes: Uint8Array): unknown {
  const ids = t.decode(PEER_LIST, bytes)

  // In a `founding` list, the first id is the edge's, which is not a member.
  const members = listedMembers({ key, value: ids })
  const isValid = members.length > 0 && members.length <= MEMBERS_MAX && isSorted(members)
  if (!isValid) {
    t.badValue()
  }

  return ids
}

function decodeSingleValue(bytes: Uint8Array): unknown {
  const values = decodeCbor(bytes)
  if (values.length !== 1) {
    t.badValue()
  }

  return values[0]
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
