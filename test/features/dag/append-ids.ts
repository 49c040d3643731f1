// Append ids for the vertices that tests make without a client.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { APPEND_NONCE_BYTES, type AppendId } from '../../../protocol/features/dag/crypto/wire.ts'

export function appendIdOf(number: number): AppendId {
  return { timeMs: number, nonce: toBase64url(utf8(`${number}`.padStart(APPEND_NONCE_BYTES))) }
}
