// Records with constant keys and signatures, for testing their binary layout.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { PUBLIC_KEY_BYTES, SIGNATURE_BYTES } from '../../../protocol/dht/records/layout.ts'
import {
  encodeProviderListHead,
  type HeadFields,
  headBytesToSign,
} from '../../../protocol/dht/records/provider-list.ts'
import {
  encodeSignedRecord,
  recordBytesToSign,
  type SignedFields,
} from '../../../protocol/dht/records/signed-record.ts'

export const filled = (length: number, byte: number) => new Uint8Array(length).fill(byte)
export const PUBLIC_KEY = filled(PUBLIC_KEY_BYTES, 0xaa)
export const SIGNATURE = filled(SIGNATURE_BYTES, 0xbb)

export function signedOf(
  terms: SignedFields,
  publicKey: Uint8Array = PUBLIC_KEY,
  signature: Uint8Array = SIGNATURE,
) {
  return encodeSignedRecord(recordBytesToSign(terms, publicKey), signature)
}

export function headOf(
  terms: HeadFields,
  publicKey: Uint8Array = PUBLIC_KEY,
  signature: Uint8Array = SIGNATURE,
) {
  return encodeProviderListHead(headBytesToSign(terms, publicKey), signature)
}

export const TERMS = {
  sequence: 0x0102030405060708n,
  createdMs: 1_800_000_000_000,
  ttlSeconds: 3_600,
  salt: utf8('news'),
  value: utf8('{}'),
} as const
