// Verifies IPNS records. The library is loaded on first use, because most edges never receive one.

import type { Hash } from '../../../protocol/core/crypto/suite.ts'
import { ipnsKey } from '../../../protocol/dht/crypto/record-signature.ts'
import { encodeIpns } from '../../../protocol/dht/records/record.ts'
import type { IpnsRecord, Verified } from '../../../protocol/dht/types.ts'

/** Returns undefined if the record is malformed, expired, or not signed with the name's key. */
export async function verifyIpns(
  hash: Hash,
  name: Uint8Array,
  record: Uint8Array,
): Promise<Verified<IpnsRecord> | undefined> {
  const [{ ipnsValidator }, { multihashToIPNSRoutingKey, unmarshalIPNSRecord }, { decode }] =
    await Promise.all([import('ipns/validator'), import('ipns'), import('multiformats/hashes/digest')])
  try {
    await ipnsValidator(multihashToIPNSRoutingKey(decode(name) as never), record)
    const { sequence, validity } = unmarshalIPNSRecord(record)
    const bytes = encodeIpns({ name, record })
    return {
      kind: 'ipns',
      key: await ipnsKey(hash, name),
      sequence,
      digest: await hash.sha256(bytes),
      expiresAtMs: Date.parse(validity),
      bytes,
    } as Verified<IpnsRecord>
  } catch {
    return undefined
  }
}
