// Derives independent keys for a document's different purposes from one secret.

import { utf8 } from '../../core/base/bytes.ts'
import type { Suite } from '../../core/crypto/suite.ts'

export function deriveDocumentKey(
  { hash }: Suite,
  secret: Uint8Array,
  label: string,
): Promise<Uint8Array> {
  return hash.hmac(secret, utf8(`waypost/1 document ${label}`))
}
